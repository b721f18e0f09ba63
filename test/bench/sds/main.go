// Command sds measures pushing a new SVID to many SDS connections, beside go-control-plane's snapshot server.
// Each connection has one stream for its SVID and one for its roots, like an Envoy. Each server is a child process.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const secretType = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret"

func main() {
	conns := flag.Int("connections", 1000, "SDS connections")
	kind := flag.String("serve", "", "internal: run this server")
	flag.Parse()
	if *kind != "" {
		serve(*kind, flag.Arg(0))
		return
	}
	for range 3 {
		ours, ourMemory := measure("chancery", *conns)
		bare, bareMemory := measure("bare", *conns)
		fmt.Printf("sds push %d ms, bare %d ms, ratio %.2f (target 1.5); per connection %.1f kB, bare %.1f kB, ratio %.2f (target 1.0)\n",
			ours.Milliseconds(), bare.Milliseconds(), ours.Seconds()/bare.Seconds(), ourMemory, bareMemory, ourMemory/bareMemory)
	}
}

// measure returns the median time until all connections have a new SVID, and the median private kB per connection.
func measure(kind string, conns int) (time.Duration, float64) {
	const pushes = 15
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	dir := parts.Must(os.MkdirTemp("", "sds"))
	defer os.RemoveAll(dir)
	server := parts.Must(parts.Start(ctx, dir, parts.Must(os.Executable()), "-serve", kind, dir))
	defer server.Stop()
	parts.Check(server.WaitFor(ctx, "listens", func() bool { _, err := os.Stat(dir + "/sock"); return err == nil }))
	idle := parts.Must(parts.ReadMemory(server.PID())).Private
	var received sync.WaitGroup
	for range conns {
		conn := parts.Must(grpc.NewClient("unix:"+dir+"/sock", grpc.WithTransportCredentials(insecure.NewCredentials())))
		defer conn.Close()
		for _, name := range []string{sds.NameDefault, sds.NameRoots} {
			received.Add(1)
			go follow(parts.Must(secretv3.NewSecretDiscoveryServiceClient(conn).StreamSecrets(ctx)), name, received.Done)
		}
	}
	received.Wait()
	var times []time.Duration
	var memory []float64
	for range pushes {
		time.Sleep(300 * time.Millisecond) // for the last acknowledgements
		memory = append(memory, parts.Must(parts.ReadMemory(server.PID())).Private-idle)
		received.Add(conns)
		began := time.Now()
		parts.Check(syscall.Kill(server.PID(), syscall.SIGUSR1))
		received.Wait()
		times = append(times, time.Since(began))
	}
	slices.Sort(times)
	slices.Sort(memory)
	return times[pushes/2], memory[pushes/2] * 1000 / float64(conns)
}

func follow(stream secretv3.SecretDiscoveryService_StreamSecretsClient, name string, received func()) {
	// A node ID per name gives the snapshot server two snapshots, so that it does not resend the roots either.
	request := &discoveryv3.DiscoveryRequest{Node: &corev3.Node{Id: name}, TypeUrl: secretType, ResourceNames: []string{name}}
	for stream.Send(request) == nil {
		response, err := stream.Recv()
		if err != nil {
			return
		}
		request.VersionInfo = response.GetVersionInfo()
		request.ResponseNonce = response.GetNonce()
		received()
	}
}
