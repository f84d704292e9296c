"""The fixture and the cases of `aged`."""
