{{- with .Values.parts.treasury }}
{{- $own := dict "name" "treasury" "part" . "root" $ }}
# It has finance's keys, so it has a namespace of its own. It keeps nothing that the backup store lacks.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: treasury
  namespace: {{ $.Release.Namespace }}-treasury
spec:
  selector:
    matchLabels: { hongbao/part: treasury }
  template:
    metadata: {{- include "hongbao.metadata" $own | nindent 6 }}
    spec:
      {{- include "hongbao.pod" $own | nindent 6 }}
      containers:
        - {{- include "hongbao.container" $own | nindent 10 }}
          command: [hongbao, treasury, serve, --bundle, /etc/hongbao-treasury/bundle.tar, --volume, /tmp]
          volumeMounts:
            - { name: secret, mountPath: /etc/hongbao-treasury, readOnly: true }
            - { name: scratch, mountPath: /tmp }
---
# Nobody calls it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: treasury
  namespace: {{ $.Release.Namespace }}-treasury
spec:
  podSelector: {}
  policyTypes: [Ingress]
{{- end }}
