region: eu-west
clusterDomain: eu-west.example.com
