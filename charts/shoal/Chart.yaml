apiVersion: v2
name: shoal
description: Delivers AI models to the nodes of Kubernetes clusters
type: application
# Both are the version of Shoal. They are stated only here: the program and its container image read this file.
version: 0.2.0
appVersion: "0.2.0"
# A token names the node of its Pod since then.
kubeVersion: ">=1.30.0-0"
