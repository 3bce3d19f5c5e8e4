"""The parts of `accidents.py`, from the bottom:

    jobs        runs work in child processes
    site        one coordinator and three brokers in a folder
    ledger      what the cluster has acknowledged, and the comparison with what it serves
    clients     writes and reads with confluent-kafka
    adoption    makes the cluster an adopted one, for the files and znodes that this leaves
    template    fills a cluster and stops it; each case starts from a copy
    accident    what an accident is; `files`, `znodes` and `folders` list them
    targets     all pairs of target and accident
    case        one accident, from the copy to the verdict
"""
