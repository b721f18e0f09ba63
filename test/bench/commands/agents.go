package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// connecting is how many agents connect at a time, because the server limits concurrent handshakes.
const connecting = 4

// connectAgents connects one sidecar agent for each identity, and returns a function that disconnects them.
func connectAgents(ctx context.Context, dir, address string, tokens *parts.Tokens, identities int) (stop func()) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(parts.Must(os.ReadFile(filepath.Join(dir, "roots.pem"))))
	creds := credentials.NewTLS(&tls.Config{RootCAs: roots, ServerName: "localhost", MinVersion: tls.VersionTLS13})
	key := parts.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	csr := parts.Must(x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), key))
	conns := make([]*grpc.ClientConn, identities)
	var g errgroup.Group
	g.SetLimit(connecting)
	for i := range conns {
		conns[i] = parts.Must(grpc.NewClient(address, grpc.WithTransportCredentials(creds),
			grpc.WithReadBufferSize(4<<10), grpc.WithWriteBufferSize(4<<10)))
		g.Go(func() error { return runAgent(ctx, conns[i], tokens, csr, i) })
	}
	parts.Check(g.Wait())
	return func() {
		for _, c := range conns {
			c.Close()
		}
	}
}

// runAgent returns once the server has the agent's report. The agent acknowledges only its first bundle, so that a
// rotation waits for it. Every tenth has a request refused.
func runAgent(ctx context.Context, conn *grpc.ClientConn, tokens *parts.Tokens, csr []byte, i int) error {
	w, err := tokens.Workload(i, 100)
	if err != nil {
		return err
	}
	ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+w.Token, "clusterid", parts.ClusterName)
	defer time.AfterFunc(waitTimeout, func() { conn.Close() }).Stop()
	client := chanceryv1.NewIssuanceClient(conn)
	if i%10 == 0 {
		if _, err := client.Issue(ctx, new(chanceryv1.IssueRequest)); err == nil {
			return fmt.Errorf("agent %d: a request without a CSR was not refused", i)
		}
	}
	agent := random(16)
	svid, err := issue(ctx, client, agent, csr)
	if err != nil {
		return fmt.Errorf("agent %d: %w", i, err)
	}
	stream, err := client.Sync(ctx, grpc.WaitForReady(true))
	var u *chanceryv1.SyncUpdate
	if err == nil {
		u, err = stream.Recv()
	}
	if err == nil {
		err = stream.Send(report(u, agent, svid, i))
	}
	for err == nil && len(u.GetPolicies()) == 0 {
		u, err = stream.Recv()
	}
	if err != nil {
		return fmt.Errorf("agent %d: %w", i, err)
	}
	go func() {
		for {
			if _, err := stream.Recv(); err != nil {
				return
			}
		}
	}()
	return nil
}

// issue gets an SVID, so that the logs and the ledger have one for each agent.
func issue(ctx context.Context, client chanceryv1.IssuanceClient, agent, csr []byte) (*x509.Certificate, error) {
	request := &chanceryv1.IssueRequest{Requests: []*chanceryv1.CertificateRequest{{Csr: csr}}, Agent: agent}
	resp, err := client.Issue(ctx, request, grpc.WaitForReady(true))
	if err != nil {
		return nil, err
	}
	result := resp.GetResults()[0]
	if result.GetCertificate() == nil {
		return nil, fmt.Errorf("no SVID: %v", result.GetRefusal())
	}
	return x509.ParseCertificate(result.GetCertificate().GetChain()[0])
}

// report acknowledges an update, and describes the SVID and the workload of the i-th agent.
func report(u *chanceryv1.SyncUpdate, agent []byte, svid *x509.Certificate, i int) *chanceryv1.SyncRequest {
	expiry := timestamppb.New(svid.NotAfter)
	hash := sha256.Sum256(svid.Raw)
	account := fmt.Sprint("app-", i)
	return &chanceryv1.SyncRequest{
		Release: "devel", Acknowledged: u.GetVersion(),
		Consumers: &chanceryv1.ConsumersState{
			Agent: agent, Generation: u.GetBundle().GetGeneration(), Until: expiry, Consumers: 1,
		},
		Served: []*chanceryv1.ServedSvid{{
			SpiffeId: svid.URIs[0].String(), Serial: svid.SerialNumber.Bytes(), CertificateHash: hash[:],
			Issuer: svid.AuthorityKeyId, NotAfter: expiry,
		}},
		Workloads: []*chanceryv1.PolicyWorkload{{
			Key: account, Namespace: fmt.Sprint("bench-", i%namespaces), ServiceAccount: account,
			Name:   account + "-5d9c7b6f4-x2x7k",
			Labels: map[string]string{"app": account, "version": "v1", "pod-template-hash": "5d9c7b6f4"},
		}},
	}
}

func random(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}
