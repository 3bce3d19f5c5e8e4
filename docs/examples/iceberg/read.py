"""Prints the Iceberg table shop.orders as soon as it has the order with this ID. usage: read.py ID"""

import os
import sys
import time
from pathlib import Path

from pyiceberg.catalog.sql import SqlCatalog

warehouse, last_id = Path(os.environ["WAREHOUSE"]), int(sys.argv[1])


def orders():
    # The sink creates the catalog and the table.
    if not any(warehouse.glob("shop/orders/data/*")):
        return []
    catalog = SqlCatalog("iceberg", uri=f"sqlite:///{warehouse}/catalog.db")
    return catalog.load_table("shop.orders").scan().to_arrow().to_pylist()


deadline = time.monotonic() + 300
while not any(row["id"] == last_id for row in orders()):
    if time.monotonic() > deadline:
        sys.exit(f"the table still lacks order {last_id}")
    time.sleep(1)
for row in sorted(orders(), key=lambda row: row["id"]):
    print(dict(sorted(row.items())))
