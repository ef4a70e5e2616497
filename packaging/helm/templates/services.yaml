# Gives each pod its name. Servers need these names to become ready, and while they wait to stop.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorumkv.metadata" (dict "root" . "name" "pods") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/instance: {{ include "quorumkv.name" . | quote }}
    app.kubernetes.io/part-of: quorumkv
    app.kubernetes.io/component: server
  ports:
    - {name: admin, port: 6000, targetPort: admin}
{{- range $name := include "quorumkv.programs" . | fromJsonArray }}
{{- $service := (get $.Values $name).service | default dict }}
{{- $it := dict "root" $ "name" $name "labels" $service.labels "annotations" $service.annotations }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "quorumkv.metadata" $it | nindent 2 }}
spec:
  {{- if eq $name "keeperd" }}
  # kvd and brokerd try all addresses of a name at once, which is faster than any probe.
  clusterIP: None
  publishNotReadyAddresses: true
  {{- end }}
  {{- with omit $service "labels" "annotations" "nodePorts" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  selector:
    {{- include "quorumkv.selector" $it | nindent 4 }}
  ports:
    {{- range $port, $number := omit (get (include "quorumkv.ports" $ | fromYaml) $name) "peer" "admin" }}
    - {name: {{ $port }}, port: {{ $number }}, targetPort: {{ $port }}{{ with get ($service.nodePorts | default dict) $port }}, nodePort: {{ . }}{{ end }}}
    {{- end }}
{{- end }}
