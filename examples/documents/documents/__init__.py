"""Folders and documents in PostgreSQL, with their permissions in Portcullis."""
