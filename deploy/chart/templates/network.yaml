# Operators need no rule: their commands arrive through `kubectl port-forward`.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nodes
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: hongbao, app.kubernetes.io/component: node }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: hongbao, app.kubernetes.io/component: node }
      ports: [{ port: raft }, { port: peers }, { port: admin }]
    - ports: [{ port: https }]
    {{- if .Values.hasBalancers }}
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: hongbao, app.kubernetes.io/component: balancer }
      ports: [{ port: edge }]
    {{- end }}
    - from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: {{ .Release.Namespace }}-treasury }
      ports: [{ port: peers }, { port: admin }]
    - from: {{ toJson .Values.networkPolicy.office }}
      ports: [{ port: office }]
    {{- with .Values.networkPolicy.programs }}
    - from: {{ toJson . }}
      ports: [{ port: admin }, { port: peers }, { port: etcd }]
    {{- end }}
    {{- with .Values.networkPolicy.users }}
    - from: {{ toJson . }}
      ports: [{ port: edge }, { port: link }]
    {{- end }}
