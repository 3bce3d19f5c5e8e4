"""The parts of `replica_files.py`, from the bottom:

site        three coordinators and four brokers, their leaders and their replicas
workload    writes to topics of every kind, and compares what they serve with the ledger
listing     every file of a log directory, by kind
damage      the accidents that can happen to a file
choice      chooses files and accidents by the seed
remedies    what an operator may do by hand
rounds      one round, from the writes to the verdict
"""
