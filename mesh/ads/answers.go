package ads

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	"google.golang.org/protobuf/types/known/structpb"
)

// answers are the ports, as clients dial them, on which the application has answered. http lists those with an HTTP
// answer, and others those with an answer in another protocol. Each list is sorted.
type answers struct{ http, others []uint16 }

func (a *answers) onlyHTTP(port uint16) bool {
	return slices.Contains(a.http, port) && !slices.Contains(a.others, port)
}

// add records a port that clients dial, which is negative for another protocol than HTTP. It reports whether the
// answers have changed.
func (a *answers) add(signed int) bool {
	list := &a.http
	if signed < 0 {
		list = &a.others
	}
	port := uint16(max(signed, -signed))
	at, known := slices.BinarySearch(*list, port)
	if known || port == 0 || len(*list) >= maxAnswered {
		return false
	}
	*list = slices.Insert(*list, at, port)
	return true
}

// listIn adds the ports with an answer to a cluster of the application, which ends their reports.
func (a *answers) listIn(c *clusterv3.Cluster) *clusterv3.Cluster {
	ports := new(structpb.ListValue)
	for _, port := range a.http {
		ports.Values = append(ports.Values, structpb.NewNumberValue(float64(port)))
	}
	c.Metadata = metadataOf(clusterMetadata,
		&structpb.Struct{Fields: map[string]*structpb.Value{answeredKey: structpb.NewListValue(ports)}})
	return c
}

// mark adds the answered ports to the versions of the inbound listeners and clusters.
func (a *answers) mark(r *resources) {
	marks := ""
	for _, port := range a.http {
		marks += fmt.Sprint(answeredMark, port)
	}
	for _, port := range a.others {
		marks += fmt.Sprint(answeredMark+"-", port)
	}
	for _, x := range slices.Concat(r.listeners, r.clusters) {
		if strings.HasPrefix(x.Name, inboundCluster) {
			x.Version += marks
		}
	}
}

// restore reads the ports from the versions that a proxy has, and reports whether the answers have changed.
func (a *answers) restore(versions map[string]string) (changed bool) {
	for _, version := range versions {
		for _, text := range strings.Split(version, answeredMark)[1:] {
			port, _ := strconv.Atoi(text)
			changed = a.add(port) || changed
		}
	}
	return changed
}
