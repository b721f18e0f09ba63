package xds

import (
	"fmt"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/chancery-project/chancery/trust/verifiers"
)

// MeshProxy is the node ID of every Envoy that an agent configures.
const MeshProxy = "chancery-proxy"

// MLDSAKey is the field of Envoy's node metadata that declares that its mesh TLS contexts allow TLS 1.3 and the ML-DSA
// signature algorithms, if its build has them. Over ADS, it asks the agent for such contexts.
const MLDSAKey = "CHANCERY_MLDSA"

// AcceptsMLDSA reports whether an Envoy declares MLDSAKey and its build is known to work with ML-DSA leaves. Any other
// build may reject the listeners and clusters that name these algorithms.
func AcceptsMLDSA(node *corev3.Node) bool {
	build := node.GetUserAgentBuildVersion()
	v := verifiers.Parse(fmt.Sprintf("%s/%d.%d", verifiers.Envoy,
		build.GetVersion().GetMajorNumber(), build.GetVersion().GetMinorNumber()))
	declared := node.GetMetadata().GetFields()[MLDSAKey]
	v.Configured = declared.GetBoolValue() || declared.GetStringValue() == "true"
	return build.GetMetadata().GetFields()["ssl.version"].GetStringValue() == "BoringSSL" && // not FIPS or OpenSSL
		v.Check(verifiers.Keys(verifiers.Leaf, "mldsa65", "mldsa87")).OK()
}
