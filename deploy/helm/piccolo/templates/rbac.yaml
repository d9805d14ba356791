{{- $name := include "piccolo.name" . }}
{{- $account := dict "kind" "ServiceAccount" "name" $name "namespace" .Release.Namespace -}}
apiVersion: v1
kind: ServiceAccount
{{ include "piccolo.metadata" (list . "") }}
---
# A node that is told to stop finds out whether it was scaled away, and which other pods stop.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "piccolo.metadata" (list . "") }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: ["{{ $name }}"], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  # In a Role, this covers only the release's own namespace.
  - {apiGroups: [""], resources: [namespaces], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "piccolo.metadata" (list . "") }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $name }}}
subjects: [{{ toJson $account }}]
{{- if include "piccolo.hasZones" . }}
{{- $role := printf "piccolo:%s:%s" .Release.Namespace $name | quote }}
---
# A node reads its zone from the labels of its worker.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $role }}}
rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $role }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects: [{{ toJson $account }}]
{{- end }}
