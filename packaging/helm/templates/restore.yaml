{{- if .Values.restore.file }}
{{- $it := dict "root" . "name" "restore" }}
# The volume of kvd's first pod, which the StatefulSet finds by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ include "quorumkv.name" . }}-kvd-0
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorumkv.labels" (dict "root" . "name" "kvd") | nindent 4 }}
  annotations:
    {{- merge (dict "helm.sh/resource-policy" "keep") (.Values.commonAnnotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- include "quorumkv.claim" .Values.kvd.storage | nindent 2 }}
---
# `kvd restore` skips all versions that the old cluster can have used, and refuses a volume that has data.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorumkv.metadata" $it | nindent 2 }}
spec:
  backoffLimit: 1
  template:
    {{- include "quorumkv.job" $it | nindent 4 }}
      containers:
        - name: restore
          {{- include "quorumkv.container" . | nindent 10 }}
          command:
            - kvd
            - restore
            - {{ printf "/backups/%s" .Values.restore.file | quote }}
            - --to=/data/kvd
            - --address={{ include "quorumkv.endpoint" (dict "root" . "ordinal" 0) }}
          resources: {{ toJson .Values.backup.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: backups, mountPath: /backups, readOnly: true}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ include "quorumkv.name" . }}-kvd-0}
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote .Values.restore.claim }}, readOnly: true}
{{- end }}
