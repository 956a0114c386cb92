"""Watch the disk, the memory and outages, and free memory that is no longer used."""
