"""The cases of `tiered_storage`."""
