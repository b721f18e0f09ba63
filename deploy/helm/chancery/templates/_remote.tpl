{{/* One CA for several clusters (docs/clusters/one-ca.md). */}}

{{/* "true" unless the release has agents alone. */}}
{{- define "chancery.servers" -}}
{{- if dig "enabled" true (.Values.server | default dict) }}true{{ end }}
{{- end }}

{{/* Takes (list . CONFIG), and gives each of remoteClusters what the servers' own cluster has in that config. */}}
{{- define "chancery.addRemoteClusters" -}}
{{- $values := (first .).Values }}
{{- $config := last . }}
{{- $own := first $config.clusters }}
{{- $names := list }}
{{- range $i, $remote := $values.remoteClusters }}
{{- if has $remote.name (append $names $own.name) }}
{{- fail (printf "remoteClusters: the name %s is used twice, or is cluster.name" $remote.name) }}
{{- end }}
{{- $names = append $names $remote.name }}
{{- $agents := $remote.nodeAgents | default (list (printf "%s/chancery-agent" $values.agent.namespace)) }}
{{- $entry := dict "name" $remote.name "issuer" $remote.issuer "nodeAgents" $agents }}
{{- $_ := set $entry "kubeconfig" (printf "/etc/chancery/clusters/%d/kubeconfig" $i) }}
{{- if hasKey $remote "clusterSPIFFEIDs" }}{{ $_ = set $entry "clusterSPIFFEIDs" $remote.clusterSPIFFEIDs }}{{ end }}
{{- $_ = set $config "clusters" (append $config.clusters (merge $entry (omit $own "inCluster" "clusterSPIFFEIDs"))) }}
{{- range $group := values (pick $config "naming" "policy" "mesh") }}
{{- $watched := merge (dict "name" $remote.name) (pick (first $group.clusters) "status" "linkerdStatus") }}
{{- $_ = set $group "clusters" (append $group.clusters $watched) }}
{{- end }}
{{- if and $config.mesh $remote.network }}
{{- $_ = set (last $config.mesh.clusters) "network" $remote.network }}
{{- end }}
{{- end }}
{{- if $names }}
{{- $_ := merge $config.publishing (dict "cluster" $own.name "allClusters" true) }}
{{- with $config.policy }}{{ $_ = set . "isolateClusters" true }}{{ end }}
{{- with ($config.policy).webhook }}{{ $_ = set . "cluster" $own.name }}{{ end }}
{{- with ($config.mesh).injection }}{{ $_ = set . "otherClusters" $names }}{{ end }}
{{- if ($config.linkerd).listen }}{{ $_ = merge $config.linkerd (dict "cluster" $own.name) }}{{ end }}
{{- end }}
{{- end }}
