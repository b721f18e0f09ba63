package sds

import (
	"testing"

	"google.golang.org/grpc/metadata"
)

func TestOnlyAnUndeclaredX509ClientIsGuessedFromItsUserAgent(t *testing.T) {
	const java = "grpc-java-netty/1.80.0"
	for _, c := range []struct{ api, userAgent, declared, want string }{
		{APIX509SVID, java, "", "grpc-java"},
		{APIX509Bundles, "billing/2 " + java, "", "grpc-java"},
		{APIX509SVID, java, "java-spiffe/0.8.17", "java-spiffe/0.8"},
		{APIX509SVID, java, "other", ""},
		{APIJWTBundles, java, "", ""},
		{APIX509SVID, "grpc-go/1.80.0", "", ""},
	} {
		headers := metadata.Pairs("user-agent", c.userAgent)
		if c.declared != "" {
			headers.Set(HeaderVerifier, c.declared)
		}
		if got := workloadVerifier(metadata.NewIncomingContext(t.Context(), headers), c.api).ID(); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
