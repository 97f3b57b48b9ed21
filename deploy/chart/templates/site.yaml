{{- $hasSite := .Values.hasBalancers }}
{{- range .Values.parts }}{{ if hasKey .ports "https" }}{{ $hasSite = true }}{{ end }}{{ end }}
{{- if $hasSite }}
# The shared address. It leads to the pods that are ready, and a pod whose ports are closed is not.
apiVersion: v1
kind: Service
metadata:
  name: balancer
  annotations: {{ toJson .Values.balancerService.annotations }}
spec:
  {{- include "hongbao.public" .Values.balancerService.type | nindent 2 }}
  selector:
    app.kubernetes.io/name: hongbao
    {{- /* While balancers of version 0.4.0 are left, it leads to every pod that has a port of this name. */}}
    {{- if not .Values.hasBalancers }}
    hongbao/site: "true"
    {{- end }}
  ports: [{ name: https, port: {{ .Values.sharedPort }}, targetPort: https }]
{{- end }}
{{- range $name, $part := .Values.parts }}
{{- if $part.publicPort }}
---
# The address of one node. Only the node decides whether it takes phones, by closing its port.
apiVersion: v1
kind: Service
metadata:
  name: site-{{ $name }}
  {{- $own := get $.Values.nodeServices.annotationsOf $name | default dict }}
  annotations: {{ merge (dict) $own $.Values.nodeServices.annotations | toJson }}
spec:
  {{- include "hongbao.public" $.Values.nodeServices.type | nindent 2 }}
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: hongbao, hongbao/part: {{ $name }} }
  ports: [{ name: https, port: {{ $part.publicPort }}, targetPort: https }]
{{- end }}
{{- end }}
