//go:build !noclientset

package agent_test

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"time"

	brokerpb "github.com/spiffe/go-spiffe/v2/exp/proto/spiffe/broker"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/nodetest"
	"github.com/chancery-project/chancery/test/process"
)

// checkBroker checks the Broker API with real pods. The function that it returns checks a later root rotation.
func (s *nodeSite) checkBroker(agent, web, remote *corev1.Pod) (checkEvidence func()) {
	proxy := s.Pod("proxy", "proxy", "a")
	held := s.Pod("held", "held", "a")
	brief := s.Pod("brief", "held", "a")
	own := s.SVID(proxy)
	conn := must(grpc.NewClient("unix://"+s.Dir+"/b/broker.sock", grpc.WithTransportCredentials(credentials.NewTLS(
		tlsconfig.MTLSClientConfig(own, must(workloadapi.FetchX509Bundles(s.Context(), s.as(proxy))),
			tlsconfig.AuthorizeID(spiffeid.RequireFromString(nodetest.IDOf(agent).String())))))))
	defer conn.Close()
	api := brokerpb.NewAPIClient(conn)
	ctx, cancel := context.WithTimeout(s.Context(), 5*time.Minute)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "broker.spiffe.io", "true")
	reference := func(m proto.Message) *brokerpb.WorkloadReference {
		return &brokerpb.WorkloadReference{Reference: must(anypb.New(m))}
	}
	pod := func(byName, byUID *corev1.Pod) *brokerpb.WorkloadReference {
		ref := &brokerpb.KubernetesObjectReference{Type: &brokerpb.KubernetesObjectType{Plural: "pods", Group: "core"}}
		if byName != nil {
			ref.Key = &brokerpb.KubernetesObjectKey{Namespace: byName.Namespace, Name: byName.Name}
		}
		if byUID != nil {
			ref.Uid = string(byUID.UID)
		}
		return reference(ref)
	}
	subscribe := func(ref *brokerpb.WorkloadReference) brokerpb.API_SubscribeToX509SVIDClient {
		return must(api.SubscribeToX509SVID(ctx, &brokerpb.SubscribeToX509SVIDRequest{Reference: ref}))
	}
	elsewhere := subscribe(pod(remote, remote)) // it waits for the pod, meanwhile the rest runs
	child := exec.CommandContext(ctx, "sleep", "600")
	if err := child.Start(); err != nil {
		s.Fatal(err)
	}
	defer func() { cancel(); child.Wait() }()
	s.Processes.Store(child.Process.Pid, string(web.UID))
	direct := s.SVID(web)
	for name, ref := range map[string]*brokerpb.WorkloadReference{
		"name": pod(web, nil), "UID": pod(nil, web), "both": pod(web, web),
		"PID": reference(&brokerpb.WorkloadPIDReference{Pid: int32(child.Process.Pid)}),
	} {
		got := must(subscribe(ref).Recv()).GetSvids()[0]
		svid := must(x509svid.ParseRaw(got.GetX509Svid(), got.GetX509SvidKey()))
		if !svid.Certificates[0].Equal(direct.Certificates[0]) {
			s.Errorf("by %s: not the pod's own SVID", name)
		}
		tokens := must(api.FetchJWTSVID(ctx, &brokerpb.FetchJWTSVIDRequest{Reference: ref, Audience: []string{"api"}}))
		s.validJWT(web, tokens.GetSvids()[0].GetSvid(), web)
	}
	refused := func(what string, stream brokerpb.API_SubscribeToX509SVIDClient, want codes.Code) {
		if _, err := stream.Recv(); status.Code(err) != want {
			s.Errorf("%s: got %v, want %v", what, err, want)
		}
	}
	refused("a name with another pod's UID", subscribe(pod(proxy, web)), codes.NotFound)
	refused("the agent's pod", subscribe(pod(agent, nil)), codes.PermissionDenied)
	var deleted brokerpb.API_SubscribeToX509SVIDClient
	for _, p := range []*corev1.Pod{held, brief} {
		process.Eventually(s, process.Timeout, "the broker has the SVID of "+p.Name, func() (err error) {
			deleted = subscribe(pod(p, nil))
			_, err = deleted.Recv()
			return err
		})
	}
	if err := s.API.Client.CoreV1().Pods("default").Delete(ctx, brief.Name, *metav1.NewDeleteOptions(0)); err != nil {
		s.Fatal(err)
	}
	refused("a deleted pod", deleted, codes.NotFound)
	refused("a pod of another node", elsewhere, codes.NotFound)
	return func() {
		process.Eventually(s, process.Timeout, "the gate names what a disconnected broker holds", func() error {
			if out := s.Admin("rotate", "status"); !strings.Contains(out, "pod default/held, broker pid") {
				return errors.New(out)
			}
			return nil
		})
	}
}
