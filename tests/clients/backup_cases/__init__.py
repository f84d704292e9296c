"""The cases of tests/clients/backups."""
