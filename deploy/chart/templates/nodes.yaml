# The nodes call each other by these names before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: hongbao, app.kubernetes.io/component: node }
---
apiVersion: v1
kind: Service
metadata:
  name: office
  annotations: {{ toJson .Values.officeService.annotations }}
spec:
  type: {{ .Values.officeService.type }}
  selector: { app.kubernetes.io/name: hongbao, hongbao/office: "true" }
  ports: [{ name: https, port: 443, targetPort: office }]
---
# A group needs two of its three members. The budget counts pods, so that one whose node is gone for now counts too.
{{- $voters := 0 }}
{{- range .Values.parts }}{{ if .votes }}{{ $voters = add1 $voters }}{{ end }}{{ end }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: voters
spec:
  minAvailable: {{ max 0 (sub $voters 1) }}
  selector:
    matchLabels: { app.kubernetes.io/name: hongbao, hongbao/votes: "true" }
{{- range $name, $part := .Values.parts }}
{{- if eq $part.kind "node" }}
{{- $own := dict "name" $name "part" $part "root" $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: nodes
  # With a rolling update, all zones would restart at once. `hongbao cluster apply` deletes one zone's pods at a time.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { hongbao/part: {{ $name }} }
  template:
    metadata: {{- include "hongbao.metadata" $own | nindent 6 }}
    spec:
      {{- include "hongbao.pod" $own | nindent 6 }}
      {{- if not $part.digests }}
      terminationGracePeriodSeconds: 0
      {{- end }}
      containers:
        - {{- include "hongbao.container" $own | nindent 10 }}
          {{- if $part.digests }}
          command: [hongbao, serve, --bundle, /etc/hongbao/bundle.tar, --probe-port, "7008"]
          livenessProbe: { httpGet: { path: /livez, port: probes }, timeoutSeconds: 5, failureThreshold: 6 }
          {{- else }}
          # The pod only holds the volume, until it has been sent the restored data.
          command: [sleep, infinity]
          {{- end }}
          {{- if and $part.digests (hasKey $part.ports "https") }}
          readinessProbe: { httpGet: { path: /readyz/users, port: probes }, periodSeconds: 2, timeoutSeconds: 3 }
          # The shared service needs a moment to stop sending users here.
          lifecycle: { preStop: { exec: { command: [sleep, "3"] } } }
          {{- else }}
          readinessProbe: { httpGet: { path: /readyz, port: probes }, periodSeconds: 2, timeoutSeconds: 3 }
          {{- end }}
          ports:
            - { name: probes, containerPort: 7008 }
            {{- range $port, $number := $part.ports }}
            - { name: {{ $port }}, containerPort: {{ $number }} }
            {{- end }}
          volumeMounts:
            - { name: secret, mountPath: /etc/hongbao, readOnly: true }
            - { name: data, mountPath: /var/lib/hongbao }
            - { name: scratch, mountPath: /tmp }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ $.Values.storage.size }} }
{{- end }}
{{- end }}
