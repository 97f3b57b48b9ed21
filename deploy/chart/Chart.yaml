apiVersion: v2
name: hongbao
description: The nodes and the treasury of one cluster. `hongbao cluster apply` installs it, with its Secrets.
version: 0.2.0
kubeVersion: ">=1.27.0-0"
