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
          {{- with .ports.office }}
          ports: [{ name: office, containerPort: {{ . }} }]
          readinessProbe: { tcpSocket: { port: office }, periodSeconds: 2 }
          {{- end }}
          volumeMounts:
            - { name: secret, mountPath: /etc/hongbao-treasury, readOnly: true }
            - { name: scratch, mountPath: /tmp }
{{- if .ports.office }}
---
apiVersion: v1
kind: Service
metadata:
  name: office
  namespace: {{ $.Release.Namespace }}-treasury
  annotations: {{ toJson $.Values.treasuryOfficeService.annotations }}
spec:
  type: {{ $.Values.treasuryOfficeService.type }}
  selector: { app.kubernetes.io/name: hongbao, hongbao/part: treasury }
  ports: [{ name: https, port: {{ .ports.service }}, targetPort: office }]
{{- end }}
---
# Only browsers call it, and only if it serves the office. Its own calls, as to the staff's chat, are not restricted.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: treasury
  namespace: {{ $.Release.Namespace }}-treasury
spec:
  podSelector: {}
  policyTypes: [Ingress]
  {{- if .ports.office }}
  ingress:
    - from: {{ toJson $.Values.networkPolicy.treasuryOffice }}
      ports: [{ port: office }]
  {{- end }}
{{- end }}
