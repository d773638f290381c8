region: us-west
clusterDomain: us-west.example.com
