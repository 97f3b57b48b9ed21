apiVersion: v2
name: hongbao
description: The nodes, balancers and treasury of one cluster. `hongbao cluster apply` installs it, with its Secrets.
version: 0.1.0
kubeVersion: ">=1.27.0-0"
