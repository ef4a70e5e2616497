{{- if and .Values.backup.claim (not .Values.restore.file) }}
{{- $it := dict "root" . "name" "backup" }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "quorumkv.metadata" $it | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: {{ int .Values.backup.deadlineSeconds }}
      template:
        {{- include "quorumkv.job" $it | nindent 8 }}
          containers:
            - name: backup
              {{- include "quorumkv.container" . | nindent 14 }}
              command: [kvctl, backup, --output=table, --keep, "{{ int .Values.backup.keep }}", /backups/{{ include "quorumkv.name" . }}]
              env:
                - {name: KVCTL_ENDPOINTS, value: {{ include "quorumkv.endpoints" . | quote }}}
                {{- if .Values.tls.secret }}
                - {name: KVCTL_SECURE, value: /tls}
                {{- end }}
              resources: {{ toJson .Values.backup.resources }}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                {{- if .Values.tls.secret }}
                - {name: tls, mountPath: /tls, readOnly: true}
                {{- end }}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: {{ quote .Values.backup.claim }}}
            {{- if .Values.tls.secret }}
            - name: tls
              secret: {secretName: {{ quote .Values.tls.adminSecret }}, defaultMode: 288} # 0440
            {{- end }}
{{- end }}
