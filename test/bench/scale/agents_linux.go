package main

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/pkcs10"
	"github.com/chancery-project/chancery/csr"
)

var (
	subscriptions, policySets, streamsLost atomic.Int64

	wireBytes atomic.Int64 // between the server and simulated agents, both ways
)

// simulateAgent is a node agent that acknowledges everything, and reports an SVID and subscribes to the policies for
// each pod. It calls started once it has been answered for all.
func simulateAgent(node int, started func()) {
	ctx := metadata.AppendToOutgoingContext(context.Background(),
		"authorization", "Bearer "+podAt(apps+node).token(), "clusterid", "Kubernetes")
	stream := must(chanceryv1.NewIssuanceClient(dial()).Sync(ctx, grpc.WaitForReady(true)))
	table := sha256.Sum256(fmt.Append(nil, node))
	until := timestamppb.New(time.Now().Add(time.Hour))
	m := &chanceryv1.SyncRequest{
		Release: "devel", Node: true, Mesh: *withMesh && *byTopic,
		Consumers: &chanceryv1.ConsumersState{Agent: table[:16], Until: until},
	}
	var topics *subscription
	if m.Mesh {
		topics = &subscription{node: node}
		m.MeshInterest = topics.interest()
	}
	var sent *chanceryv1.SyncRequest
	for complete, sets := !m.Mesh, 0; ; {
		if !proto.Equal(m, sent) {
			_ = stream.Send(m) // Recv returns the error
			m.MeshInterest = nil
			sent = proto.CloneOf(m)
		}
		u, err := stream.Recv()
		if err != nil {
			if streamsLost.Add(1) == 1 {
				fmt.Println("an agent lost its stream:", err)
			}
			started()
			return
		}
		if u.GetVersion() > 0 {
			m.Acknowledged = u.GetVersion()
			m.Consumers.Generation = u.GetBundle().GetGeneration()
		}
		sets += len(u.GetPolicies())
		policySets.Add(int64(len(u.GetPolicies())))
		complete = complete || slices.ContainsFunc(u.GetMesh(), (*chanceryv1.MeshChange).GetComplete)
		if topics != nil {
			if in := topics.take(u); in != nil {
				_ = stream.Send(&chanceryv1.SyncRequest{MeshInterest: in})
			}
		}
		if list := u.GetNode().GetPods(); len(list) > 0 {
			subscriptions.Add(int64(len(list) - len(m.Workloads)))
			m.Served = nil
			m.Workloads = nil
			delivered := new(chanceryv1.WorkloadsState)
			m.Consumers.Workloads = delivered
			server, _ := peer.FromContext(stream.Context())
			issuer := server.AuthInfo.(credentials.TLSInfo).State.PeerCertificates[0].AuthorityKeyId
			for _, p := range list {
				uid := []byte(p.GetUid())
				registered.Add(int64(len(p.GetRegistrations())))
				m.Served = append(m.Served, &chanceryv1.ServedSvid{
					SpiffeId: "spiffe://cluster.local/ns/" + p.GetNamespace() + "/sa/" + p.GetServiceAccount(),
					Serial:   uid[:20], CertificateHash: uid[:32], NotAfter: until, Issuer: uid[:20],
					PodHash: csr.PodHash("Kubernetes", p.GetUid()),
				})
				delivered.Listed = append(delivered.Listed, &chanceryv1.ReportedWorkload{
					PodUid: p.GetUid(), Issuer: issuer, Overdue: until.Seconds - 600, Expires: until.Seconds,
				})
				m.Workloads = append(m.Workloads, &chanceryv1.PolicyWorkload{
					Key: p.GetUid(), Namespace: p.GetNamespace(), Consumers: 1, PodUid: p.GetUid(),
				})
			}
		}
		if complete && sets > 0 && sets >= len(m.Workloads) {
			started()
		}
	}
}

// startAgents starts the agents of the nodes from first up to n, 16 at a time.
func startAgents(first, n int) {
	var next atomic.Int64
	next.Store(int64(first))
	var all sync.WaitGroup
	for range 16 {
		all.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				started := make(chan struct{})
				go simulateAgent(i, sync.OnceFunc(func() { close(started) }))
				select {
				case <-started:
				case <-time.After(*waitTimeout):
					fail("the agent of node %d was not answered for all its pods", i)
				}
			}
		})
	}
	all.Wait()
}

// issueSteadily requests a certificate each second, for a pod that calls the server itself. Each changes the
// checkpoint of the issuance log, and nothing else that the agents are sent.
func issueSteadily(seconds int) {
	p := podAt(lastNodePods)
	ctx := metadata.AppendToOutgoingContext(context.Background(),
		"authorization", "Bearer "+p.token(), "clusterid", "Kubernetes")
	id := "spiffe://cluster.local/ns/" + p.namespace() + "/sa/" + p.app()
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	request := &chanceryv1.CertificateRequest{Csr: must(pkcs10.Create(key, id)), SpiffeId: id}
	conn := dial()
	defer conn.Close()
	server := chanceryv1.NewIssuanceClient(conn)
	tick := time.Tick(time.Second)
	for range seconds {
		answer := must(server.Issue(ctx, &chanceryv1.IssueRequest{Requests: []*chanceryv1.CertificateRequest{request}}))
		if refusal := answer.GetResults()[0].GetRefusal(); refusal != nil {
			fail("a certificate was refused: %v", refusal)
		}
		<-tick
	}
}

type counted struct{ net.Conn }

func (c counted) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	wireBytes.Add(int64(n))
	return n, err
}

func (c counted) Write(b []byte) (int, error) {
	wireBytes.Add(int64(len(b)))
	return c.Conn.Write(b)
}

// dial connects to the server of this run. It is in the run's own network namespace, so there is nothing to verify.
func dial() *grpc.ClientConn {
	return must(grpc.NewClient("passthrough:///"+serverAddress, grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64<<20)), // an update may have a batch of each resource type
		grpc.WithReadBufferSize(4<<10), grpc.WithWriteBufferSize(4<<10),
		grpc.WithStaticStreamWindowSize(256<<10), grpc.WithStaticConnWindowSize(256<<10),
		grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{InsecureSkipVerify: true})),
		grpc.WithContextDialer(func(_ context.Context, address string) (net.Conn, error) {
			c, err := net.Dial("tcp", address)
			return counted{c}, err
		})))
}

func (p pod) token() string {
	enc := base64.RawURLEncoding.EncodeToString
	now := time.Now().Unix()
	text := enc([]byte(`{"alg":"RS256","kid":"k"}`)) + "." + enc(fmt.Appendf(nil,
		`{"iss":%q,"sub":"system:serviceaccount:%s:%s","aud":["chancery"],"iat":%d,"nbf":%[4]d,"exp":%d,`+
			`"kubernetes.io":{"namespace":%[2]q,"serviceaccount":{"name":%[3]q,"uid":"ServiceAccount-%[3]s"},`+
			`"pod":{"name":%[6]q,"uid":%q},"node":{"name":%q,"uid":"n"}}}`,
		issuer, p.namespace(), p.app(), now, now+3600, p.name(), p.uid(), p.nodeName()))
	sum := sha256.Sum256([]byte(text))
	return text + "." + enc(must(rsa.SignPKCS1v15(rand.Reader, tokenKey(), crypto.SHA256, sum[:])))
}

// registered counts the registrations in all lists of pods.
var registered atomic.Int64
