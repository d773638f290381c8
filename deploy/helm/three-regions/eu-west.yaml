region: eu-west
clusterDomain: eu-west.example.com

# These nodes host the shard of `portcullis shard create eu --regions eu-west`.
replicas: 3
settings:
  shard-backup-to: eu=gs://eu-backups.example.com/portcullis
