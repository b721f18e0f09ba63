// Command hello-server serves HTTPS with its SVID to the listed clients. See docs/identities/use-an-identity.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/examples/crls"
)

func main() {
	listen := flag.String("listen", "127.0.0.1:8444", "the address to listen on")
	allow := flag.String("allow", "", "the SPIFFE IDs that may call, separated by commas")
	flag.Parse()
	log.SetFlags(0)
	log.Fatal(serve(*listen, *allow))
}

func serve(address, allow string) error {
	// A migration renames the client, so list its ID in both trust domains before one starts.
	var clientIDs []spiffeid.ID
	for text := range strings.SplitSeq(allow, ",") {
		id, err := spiffeid.FromString(text)
		if err != nil {
			return fmt.Errorf("-allow: %w", err)
		}
		clientIDs = append(clientIDs, id)
	}

	// The source connects to the agent at $SPIFFE_ENDPOINT_SOCKET, and keeps the SVID and the roots up to date.
	// The timeout applies only to the first SVID.
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	// The key stays in this process, so a rotation need not wait for it after it has exited.
	inMemory := grpc.WithStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn,
		method string, next grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
		ctx = metadata.AppendToOutgoingContext(ctx, "chancery-keys-in-memory", "true")
		return next(ctx, desc, conn, method, options...)
	})
	var revoked crls.Lists
	options := workloadapi.WithDialOptions(inMemory, grpc.WithChainStreamInterceptor(revoked.Intercept))
	source, err := workloadapi.NewX509Source(ctx, workloadapi.WithClientOptions(options))
	if err != nil {
		return fmt.Errorf("getting an SVID from the agent: %w", err)
	}
	defer source.Close()

	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	log.Printf("listening on %s", listener.Addr())
	config := tlsconfig.MTLSServerConfig(source, source, tlsconfig.AuthorizeOneOf(clientIDs...))
	config.VerifyConnection = revoked.Check
	server := &http.Server{Handler: http.HandlerFunc(hello), TLSConfig: config, ReadHeaderTimeout: 10 * time.Second}
	return server.ServeTLS(listener, "", "")
}

// hello greets the caller, whose certificate the TLS handshake has verified.
func hello(w http.ResponseWriter, r *http.Request) {
	caller, err := x509svid.IDFromCert(r.TLS.PeerCertificates[0])
	if err != nil {
		http.Error(w, err.Error(), http.StatusUnauthorized)
		return
	}
	fmt.Fprintf(w, "Hello, %s\n", caller)
}
