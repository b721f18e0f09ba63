package sds

import (
	"context"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/sds/xds"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// HeaderVerifier is a gRPC header with which a Workload API client names the program that verifies peers with its
// roots, such as "go/1.27" or "openssl/3.5". Rotations to other algorithms wait for clients without it.
const HeaderVerifier = "chancery-verifier"

// verifierOf returns what an SDS client says it is. The table in package verifiers describes Envoy's default TLS
// library, so a build with another one counts as an unknown program.
func verifierOf(node *corev3.Node) verifiers.Verifier {
	build := node.GetUserAgentBuildVersion()
	library := build.GetMetadata().GetFields()["ssl.version"].GetStringValue()
	if node.GetUserAgentName() != verifiers.Envoy || (library != "" && library != "BoringSSL") {
		return verifiers.Verifier{}
	}
	return verifiers.Verifier{
		Program: verifiers.Envoy, Configured: xds.AcceptsMLDSA(node),
		Major: int(build.GetVersion().GetMajorNumber()), Minor: int(build.GetVersion().GetMinorNumber()),
	}
}

// workloadVerifier returns what a Workload API client says it is, or else what its user agent suggests.
func workloadVerifier(ctx context.Context, api string) verifiers.Verifier {
	if values := metadata.ValueFromIncomingContext(ctx, HeaderVerifier); len(values) == 1 {
		return verifiers.Parse(values[0])
	}
	userAgent := strings.Join(metadata.ValueFromIncomingContext(ctx, "user-agent"), " ")
	getsRoots := api == APIX509SVID || api == APIX509Bundles
	if getsRoots && strings.Contains(userAgent, verifiers.GRPCJava) {
		return verifiers.Parse(verifiers.GRPCJava)
	}
	return verifiers.Verifier{}
}
