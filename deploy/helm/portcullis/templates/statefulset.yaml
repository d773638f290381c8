{{- $name := include "portcullis.fullname" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
  annotations:
    # The Job that must succeed before nodes start. Always present, so that Helm also resets it after a failed upgrade.
    portcullis/recovery-job: "{{ if has .Values.recovery.mode (list "restore" "force-new") }}{{ $name }}-recovery-{{ .Release.Revision }}{{ end }}"
    {{- if include "portcullis.hasOtherReleases" . }}
    portcullis/other-releases: "true"
    {{- end }}
spec:
  replicas: {{ if .Values.recovery.mode }}0{{ else }}{{ .Values.replicas }}{{ end }}
  serviceName: {{ $name }}-peers
  # No node is ready without a majority, so starting one after the other would never get past the first.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  updateStrategy:
    {{- if include "portcullis.guarded" . }}
    type: RollingUpdate
    rollingUpdate:
      partition: {{ include "portcullis.heldPods" . | default 0 }}
    {{- else }}
    type: OnDelete
    rollingUpdate: null
    {{- end }}
  selector:
    matchLabels: {{- include "portcullis.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "portcullis.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations: {{- merge (dict "checksum/callers" (sha256sum .Values.callers)) .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "portcullis.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 35
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ merge (deepCopy .) (dict "labelSelector" (dict "matchLabels" (include "portcullis.selector" $ | fromYaml))) | toJson }}
        {{- end }}
      {{- end }}
      containers:
        - name: portcullis
          {{- include "portcullis.container" . | nindent 10 }}
          args: {{- include "portcullis.args" . | nindent 12 }}
          ports:
            - {name: client, containerPort: 8620}
            - {name: peer, containerPort: 8621}
            - {name: http, containerPort: 8622}
            - {name: bootstrap, containerPort: 8623}
          # /livez answers once the node has joined and loaded its data, and needs no majority.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: {{ div .Values.startupTimeoutSeconds 5 }}
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # An election is shorter than a period, so it empties no Service.
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            # The Service must drop a node that is cut off before its drained clients reconnect for the second time.
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 2
          lifecycle:
            # Lets the Service stop sending new connections first.
            preStop:
              sleep: {seconds: 5}
          volumeMounts:
            {{- include "portcullis.mounts" . | nindent 12 }}
            - {name: bootstrap, mountPath: /etc/portcullis/bootstrap, readOnly: true}
            - {name: monitoring, mountPath: /etc/portcullis/monitoring, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/portcullis/tls, readOnly: true}
            {{- end }}
            {{- if .Values.callers }}
            - {name: callers, mountPath: /etc/portcullis/callers, readOnly: true}
            {{- end }}
      volumes:
        {{- include "portcullis.volumes" . | nindent 8 }}
        - name: bootstrap
          secret:
            secretName: {{ include "portcullis.bootstrapSecret" . | quote }}
            defaultMode: 0440
            items:
              - {key: secret, path: secret}
              {{- if not .Values.bootstrap.joinOnly }}
              - {key: admin.key, path: admin.key}
              - {key: authority.pem, path: authority.pem}
              {{- end }}
        - name: monitoring
          secret:
            secretName: {{ include "portcullis.monitoringSecret" . | quote }}
            defaultMode: 0440
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- if .Values.callers }}
        - name: callers
          configMap:
            name: {{ $name }}-callers
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "portcullis.claimSpec" . | nindent 8 }}
