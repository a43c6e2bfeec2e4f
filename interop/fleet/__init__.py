"""Runs the shop on five machines that are network namespaces. `five_machines.py` is the entry point."""
