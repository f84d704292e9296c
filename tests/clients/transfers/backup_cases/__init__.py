"""The cases of tests/clients/transfers/backups."""
