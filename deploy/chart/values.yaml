# Set these in cluster.toml, under [install.kubernetes.values].

# Each node's volume. Neither can change once a node is installed.
storage:
  size: 20Gi
  className: null

# A node sizes its cache by its limit on memory, and its threads by its limit on processors.
resources:
  node: { requests: { cpu: 250m, memory: 1Gi }, limits: { memory: 4Gi } }
  balancer: { requests: { cpu: 100m, memory: 128Mi } }
  treasury: { requests: { cpu: 100m, memory: 256Mi } }

# Any user id works.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001

imagePullSecrets: []
tolerations: []

# The services for phones, and for the staff's browsers.
balancerService: { type: LoadBalancer, annotations: {} }
officeService: { type: ClusterIP, annotations: {} }
# The same for the treasury's office, if cluster.toml sets office.treasury_url. It has the port of that address.
treasuryOfficeService: { type: ClusterIP, annotations: {} }

# Further peers, as a NetworkPolicy writes them.
networkPolicy:
  # They may reach the office. An empty list admits everybody.
  office: []
  # The same for the treasury's office. A podSelector alone means pods of the treasury's namespace.
  treasuryOffice: []
  # They may reach the ports admin, peers and etcd, as Prometheus must.
  programs: []
  # They may reach the ports edge and link, as a balancer of your own must.
  users: []

# `hongbao cluster apply` writes one entry for each node, balancer and treasury.
parts: {}
