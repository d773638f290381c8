# One cluster in three Kubernetes clusters, with nodes for a shard in eu-west. See docs/operate/kubernetes.md#three-regions.
# Install it in each as the release `portcullis` in the namespace `portcullis`, with this file and the region's own.

# Every node votes in the root. With two in each other region, the root keeps its majority without the three of eu-west.
replicas: 2

bootstrap:
  peers:
    - portcullis-0.portcullis-peers.portcullis.svc.us-east.example.com
    - portcullis-1.portcullis-peers.portcullis.svc.us-east.example.com
    - portcullis-0.portcullis-peers.portcullis.svc.us-west.example.com
    - portcullis-1.portcullis-peers.portcullis.svc.us-west.example.com
    - portcullis-0.portcullis-peers.portcullis.svc.eu-west.example.com
    - portcullis-1.portcullis-peers.portcullis.svc.eu-west.example.com
    - portcullis-2.portcullis-peers.portcullis.svc.eu-west.example.com

settings:
  wide-area: true

backup:
  to: gs://us-backups.example.com/portcullis
  # The output of `portcullis backup keygen`.
  recipients: []

networkPolicy:
  # The pod networks of the three Kubernetes clusters.
  peers:
    - ipBlock: {cidr: 10.1.0.0/16}
    - ipBlock: {cidr: 10.2.0.0/16}
    - ipBlock: {cidr: 10.3.0.0/16}
