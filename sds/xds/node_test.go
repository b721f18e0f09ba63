package xds

import (
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/structpb"
)

func TestAcceptsMLDSA(t *testing.T) {
	for _, tc := range []struct {
		minor    uint32
		library  string
		declares any
		want     bool
	}{
		{40, "BoringSSL", true, true}, {41, "BoringSSL", true, true}, {39, "BoringSSL", true, false},
		{36, "BoringSSL", true, false}, {40, "BoringSSL-FIPS", true, false}, {40, "", true, false},
		{40, "BoringSSL", false, false}, {40, "BoringSSL", nil, false}, {40, "BoringSSL", "false", false},
		{40, "BoringSSL", "true", true},
	} {
		metadata, _ := structpb.NewStruct(map[string]any{MLDSAKey: tc.declares})
		build, _ := structpb.NewStruct(map[string]any{"ssl.version": tc.library})
		node := &corev3.Node{Metadata: metadata, UserAgentVersionType: &corev3.Node_UserAgentBuildVersion{
			UserAgentBuildVersion: &corev3.BuildVersion{
				Version: &typev3.SemanticVersion{MajorNumber: 1, MinorNumber: tc.minor}, Metadata: build,
			},
		}}
		if got := AcceptsMLDSA(node); got != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
	if AcceptsMLDSA(nil) {
		t.Error("a client without a node accepts ML-DSA")
	}
}
