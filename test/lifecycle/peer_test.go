package lifecycle

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// On the hosts, copies of this test's binary are the programs that use go-spiffe.
func TestMain(m *testing.M) {
	switch filepath.Base(os.Args[0]) {
	case "go-peer":
		runPeer(os.Args[1], os.Args[2], os.Args[3:])
	case "go-job":
		runJob(os.Args[1], os.Args[2:])
	case "go-polling":
		runPollingClient(os.Args[1], os.Args[2])
	default:
		m.Run()
	}
}

func runPeer(allowed, port string, routes []string) {
	client, server := tlsConfigs(allowed)
	for _, route := range routes {
		local, address, _ := strings.Cut(route, ":")
		go serve(pkitest.Must(net.Listen("tcp", ":"+local)), func(caller net.Conn) error {
			peer, err := tls.Dial("tcp", address, client)
			if err != nil {
				return err
			}
			defer peer.Close()
			ended := make(chan error, 2)
			go func() { ended <- pipe(caller, peer) }()
			go func() { ended <- pipe(peer, caller) }()
			return <-ended
		})
	}
	serve(pkitest.Must(tls.Listen("tcp", ":"+port, server)), echo)
}

// runJob gets an SVID, calls each address once, and exits.
func runJob(allowed string, addresses []string) {
	client, _ := tlsConfigs(allowed)
	for _, address := range addresses {
		peer, err := tls.Dial("tcp", address, client)
		if err == nil {
			err = request(peer)
		}
		if err != nil {
			log.Fatalf("calling %s: %v", address, err)
		}
		peer.Close()
	}
}

func tlsConfigs(allowed string) (client, server *tls.Config) {
	source := pkitest.Must(workloadapi.NewX509Source(context.Background()))
	listed := tlsconfig.AdaptMatcher(func(id spiffeid.ID) error {
		if !slices.Contains(strings.Fields(string(pkitest.Must(os.ReadFile(allowed)))), id.String()) {
			return fmt.Errorf("unexpected ID %s", id)
		}
		return nil
	})
	return tlsconfig.MTLSClientConfig(source, source, listed), tlsconfig.MTLSServerConfig(source, source, listed)
}

// serve handles connections until the listener is closed.
func serve(listener net.Listener, handle func(net.Conn) error) {
	for {
		caller, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer caller.Close()
			if err := handle(caller); err != nil {
				log.Print(err)
			}
		}()
	}
}

func echo(caller net.Conn) error { return pipe(caller, caller) }

func pipe(from, to net.Conn) error {
	_, err := io.Copy(to, from)
	return err
}
