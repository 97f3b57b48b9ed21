# Set these in cluster.toml, under [install.kubernetes.values].

# Each node's volume. Its size and its class cannot change once a node is installed.
storage:
  size: 20Gi
  className: null
  # True if every zone can mount a volume of that class. Otherwise the class must wait for its first consumer.
  spansZones: false

# A node sizes its cache by its limit on memory, and its threads by its limit on processors.
resources:
  node: { requests: { cpu: 250m, memory: 1Gi }, limits: { memory: 4Gi } }
  treasury: { requests: { cpu: 100m, memory: 256Mi } }

# Any user id works.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001

imagePullSecrets: []
tolerations: []

# The service `balancer`, which leads phones to all access nodes.
balancerService: { type: LoadBalancer, annotations: {} }
# The service `site-a1` of each node that has an address in site.nodes. annotationsOf.a1 adds to those of one node.
nodeServices: { type: LoadBalancer, annotations: {}, annotationsOf: {} }
# The service for the staff's browsers.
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
  # They may reach the ports edge and link, as a proxy of your own must.
  users: []

# `hongbao cluster apply` writes the rest: an entry for each node and for the treasury, the port of the shared address,
# and whether balancers of version 0.4.0 are left.
parts: {}
sharedPort: 443
hasBalancers: false
