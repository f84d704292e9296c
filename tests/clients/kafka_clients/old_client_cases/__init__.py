"""The cases of `old_clients`."""
