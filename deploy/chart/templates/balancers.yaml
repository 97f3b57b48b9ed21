{{- $hasBalancers := false }}
{{- range $name, $part := .Values.parts }}
{{- if eq $part.kind "balancer" }}
{{- $hasBalancers = true }}
{{- $own := dict "name" $name "part" $part "root" $ }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  selector:
    matchLabels: { hongbao/part: {{ $name }} }
  template:
    metadata: {{- include "hongbao.metadata" $own | nindent 6 }}
    spec:
      {{- include "hongbao.pod" $own | nindent 6 }}
      containers:
        - {{- include "hongbao.container" $own | nindent 10 }}
          command: [/usr/local/lib/hongbao/run-balancer.sh, /etc/hongbao/bundle.tar, /tmp]
          ports: [{ name: https, containerPort: 8443 }]
          readinessProbe: { tcpSocket: { port: https }, periodSeconds: 2 }
          # The service needs a moment to stop sending users here.
          lifecycle: { preStop: { exec: { command: [sleep, "3"] } } }
          volumeMounts:
            - { name: secret, mountPath: /etc/hongbao, readOnly: true }
            - { name: scratch, mountPath: /tmp }
{{- end }}
{{- end }}
{{- if $hasBalancers }}
---
apiVersion: v1
kind: Service
metadata:
  name: balancer
  annotations: {{ toJson .Values.balancerService.annotations }}
spec:
  type: {{ .Values.balancerService.type }}
  {{- if ne .Values.balancerService.type "ClusterIP" }}
  # The nodes limit each user's address, so they must see it.
  externalTrafficPolicy: Local
  {{- end }}
  selector: { app.kubernetes.io/name: hongbao, app.kubernetes.io/component: balancer }
  ports: [{ name: https, port: 443, targetPort: https }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: balancers
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: hongbao, app.kubernetes.io/component: balancer }
{{- end }}
