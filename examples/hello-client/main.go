// Command hello-client calls hello-server with its SVID, and checks the server's identity. See
// docs/identities/use-an-identity.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/examples/crls"
)

func main() {
	url := flag.String("url", "https://127.0.0.1:8444", "the URL to get")
	expect := flag.String("expect", "", "the SPIFFE IDs that the server may have, separated by commas")
	flag.Parse()
	log.SetFlags(0)
	if err := get(*url, *expect); err != nil {
		log.Fatal(err)
	}
}

func get(url, expect string) error {
	// A migration renames the server, so list its ID in both trust domains before one starts.
	var serverIDs []spiffeid.ID
	for text := range strings.SplitSeq(expect, ",") {
		id, err := spiffeid.FromString(text)
		if err != nil {
			return fmt.Errorf("-expect: %w", err)
		}
		serverIDs = append(serverIDs, id)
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

	config := tlsconfig.MTLSClientConfig(source, source, tlsconfig.AuthorizeOneOf(serverIDs...))
	config.VerifyConnection = revoked.Check
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: config}, Timeout: 30 * time.Second}
	response, err := client.Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the server answered %s", response.Status)
	}
	_, err = io.Copy(os.Stdout, response.Body)
	return err
}
