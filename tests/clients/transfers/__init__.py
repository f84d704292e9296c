"""The suites for links, migrations, tiered storage and backups."""
