region: us-east
clusterDomain: us-east.example.com
