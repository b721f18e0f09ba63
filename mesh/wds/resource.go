package wds

import (
	"crypto/sha256"
	"encoding/base64"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/api/istioworkload"
)

// The type URLs that ztunnel subscribes to.
const (
	AddressType       = "type.googleapis.com/istio.workload.Address"
	AuthorizationType = "type.googleapis.com/istio.security.Authorization"
)

// Resource is an encoded resource. Its version depends only on its content, so all replicas agree on it.
type Resource = discovery.Resource

// prefixes distinguish the types in the keys of a view's table.
var prefixes = map[string]string{AddressType: "a ", AuthorizationType: "p "}

// keyOf returns a resource's key in a view's table, such as "p shop/allow-web".
func keyOf(r *Resource) string { return prefixes[r.Resource.TypeUrl] + r.Name }

func encode(m proto.Message) []byte {
	data, _ := proto.MarshalOptions{Deterministic: true}.Marshal(m) // strings come from JSON, so they are valid UTF-8
	return data
}

// digest is short, because a client that reconnects sends the versions of all its resources in one message.
func digest(data []byte) string {
	sum := sha256.Sum256(data)
	return base64.RawURLEncoding.EncodeToString(sum[:9])
}

// newResource encodes a message. A different salt gives it a different version.
func newResource(typeURL, name string, m proto.Message, salt string) *Resource {
	data := encode(m)
	return &Resource{
		Name: name, Version: digest(append([]byte(salt), data...)), Resource: &anypb.Any{TypeUrl: typeURL, Value: data},
	}
}

func workloadResource(w *istioworkload.Workload, salt string) *Resource {
	return newResource(AddressType, w.Uid, &istioworkload.Address{Type: &istioworkload.Address_Workload{Workload: w}},
		salt)
}

func serviceResource(s *istioworkload.Service) *Resource {
	return newResource(AddressType, s.Namespace+"/"+s.Hostname,
		&istioworkload.Address{Type: &istioworkload.Address_Service{Service: s}}, "")
}
