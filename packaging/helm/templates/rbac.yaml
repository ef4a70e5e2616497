{{- $metadata := include "quorumkv.metadata" (dict "root" . "name" "servers") -}}
# The servers read `replicas` of their StatefulSets, and nothing else.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    verbs: [get]
    resourceNames:
      {{- range include "quorumkv.programs" . | fromJsonArray }}
      - {{ include "quorumkv.name" $ }}-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "quorumkv.name" . }}-servers}
subjects:
  - {kind: ServiceAccount, name: {{ include "quorumkv.name" . }}-servers, namespace: {{ .Release.Namespace | quote }}}
