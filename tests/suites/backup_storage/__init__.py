"""Backups in S3, directories and pipes."""
