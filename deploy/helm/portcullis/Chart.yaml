apiVersion: v2
name: portcullis
description: A strongly consistent distributed authorization store
type: application
version: 0.7.0
appVersion: "0.7.0"
# For the `sleep` action of the preStop hook.
kubeVersion: ">=1.30.0-0"
