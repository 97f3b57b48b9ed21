{{/* The parts of a pod that all services share. Each takes a dict of name, part and root. */}}

{{- define "hongbao.metadata" -}}
labels:
  app.kubernetes.io/name: hongbao
  app.kubernetes.io/component: {{ .part.kind }}
  hongbao/part: {{ .name }}
  hongbao/votes: {{ .part.votes | quote }}
  hongbao/office: {{ hasKey .part.ports "office" | quote }}
  {{- if hasKey .part.ports "https" }}
  hongbao/site: "true"
  {{- end }}
annotations:
  hongbao/revision: {{ .part.revision | quote }}
{{- end }}

{{- define "hongbao.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .part.zone }}
nodeSelector:
  topology.kubernetes.io/zone: {{ quote . }}
{{- end }}
tolerations: {{ toJson .root.Values.tolerations }}
imagePullSecrets: {{ toJson .root.Values.imagePullSecrets }}
securityContext:
  runAsNonRoot: true
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
  {{- with .root.Values.podSecurityContext }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
volumes:
  - name: secret
    secret:
      secretName: {{ .name }}
      defaultMode: 288 # 0440
      {{- with .part.bundle }}
      items: [{ key: {{ . }}, path: bundle.tar }, { key: identity, path: identity }]
      {{- end }}
  - name: scratch
    emptyDir: {}
{{- end }}

{{- define "hongbao.container" -}}
name: {{ .part.kind }}
image: {{ quote .part.image }}
resources: {{ index .root.Values.resources .part.kind | toJson }}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The type of a service for phones. It takes the type's name. */}}
{{- define "hongbao.public" -}}
type: {{ . }}
{{- if ne . "ClusterIP" }}
# The nodes limit each user's address, so they must see it.
externalTrafficPolicy: Local
{{- end }}
{{- end }}
