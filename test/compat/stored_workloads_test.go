package compat

import (
	"crypto/x509"
	"fmt"
	"os"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	extensionv3 "github.com/envoyproxy/go-control-plane/envoy/service/extension/v3"
	brokerpb "github.com/spiffe/go-spiffe/v2/exp/proto/spiffe/broker"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/anypb"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const pathPolicy = `apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: paths, namespace: default}
spec: {selector: {matchLabels: {app: db}}, rules: [{to: [{operation: {paths: [/released]}}]}]}
`

// awaitFilter waits until an agent gives the test's process an Envoy filter for pathPolicy.
func (s site) awaitFilter(socket string) {
	s.Helper()
	conn, err := grpc.NewClient("unix:"+s.path(socket), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(s.T, err)
	defer conn.Close()
	s.eventually(socket+" serves the policy", func() (string, error) {
		filters, err := extensionv3.NewExtensionConfigDiscoveryServiceClient(conn).FetchExtensionConfigs(s.Context(),
			&discoveryv3.DiscoveryRequest{ResourceNames: []string{"chancery.http.allow"}})
		return filters.String(), err
	}, "/released")
}

// podPolicies covers the policies and the further SVIDs that a node agent keeps for each pod.
func (u upgrade) podPolicies() {
	old := u.old
	now := u.now
	api := apiserver.Start(u, "")
	old.write("policy.yaml", pathPolicy)
	old.configureServer("server", sqlite, "jwt: {}, policy: {files: [policy.yaml]}, "+old.configureNodeIn(api, "node"))
	pod, err := api.Client.CoreV1().Pods("default").Get(u.Context(), "db", metav1.GetOptions{})
	check(u.T, err)
	uid := string(pod.UID)
	if u.since(undoRelease) {
		old.addClusterSPIFFEID(api)
	}
	old.run("authority init" + c)
	server := old.startServer()
	agent := old.calledFromPod(uid).start("agent", "node", "/readyz")
	old.awaitHTTP("node", "/metrics", nodeSVID)
	old.awaitFilter("run/agent.sock")
	checkFurtherSVID := u.extend(undoRelease, func() func() {
		serial := func(s site) string { return s.awaitSVID("run/agent.sock", "/further/db").SerialNumber.String() }
		want := serial(old)
		return func() { now.equal("the cached SVID", serial(now), want) }
	})
	old.awaitFile("node/policies/"+uid, "/released")
	old.awaitFile("node/agent.bundle.jwt")
	old.awaitFile("policy-objects.json")
	old.stop(agent, server)
	u.handOver(nodeFiles("node/policies/"+uid, "policy-objects.json")...)

	agent = now.calledFromPod(uid).start("agent", "node", "/healthz")
	now.awaitFilter("run/agent.sock")
	checkFurtherSVID()
	now.stop(agent)
}

// addClusterSPIFFEID has the server of configureNodeIn give each pod the further ID /further/NAME.
func (s site) addClusterSPIFFEID(api *apiserver.Server) {
	apply := func(path, object string) {
		process.Eventually(s, timeout, "applying "+path, func() error {
			return api.Client.RESTClient().Patch(types.ApplyPatchType).AbsPath(path).Param("fieldManager", "test").
				Body([]byte(object)).Do(s.Context()).Error()
		})
	}
	apply("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/clusterspiffeids.spire.spiffe.io", `{
  apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
  metadata: {name: clusterspiffeids.spire.spiffe.io},
  spec: {group: spire.spiffe.io, scope: Cluster, names: {kind: ClusterSPIFFEID, plural: clusterspiffeids},
    versions: [{name: v1alpha1, served: true, storage: true, subresources: {status: {}},
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`)
	apply("/apis/spire.spiffe.io/v1alpha1/clusterspiffeids/further", `{
  apiVersion: spire.spiffe.io/v1alpha1, kind: ClusterSPIFFEID, metadata: {name: further},
  spec: {className: spire, spiffeIDTemplate: 'spiffe://{{ .TrustDomain }}/further/{{ .PodMeta.Name }}'}}`)
	s.replace("server.yaml", "nodeAgents:", "clusterSPIFFEIDs: {className: spire}, nodeAgents:")
}

// awaitSVID waits until the default SVID of the test's process has this path, and returns its leaf.
func (s site) awaitSVID(socket, path string) (leaf *x509.Certificate) {
	s.Helper()
	s.eventually(socket+" serves an SVID", func() (string, error) {
		svid, err := workloadapi.FetchX509SVID(s.Context(), workloadapi.WithAddr("unix://"+s.path(socket)))
		if err != nil {
			return "", err
		}
		leaf = svid.Certificates[0]
		return svid.ID.Path(), nil
	}, path)
	return leaf
}

// machineWorkloads covers the policies that a machine's agent keeps for each workload, a broker's row in its consumer
// table, and a directory with a JWT-SVID.
func (u upgrade) machineWorkloads() {
	const (
		id       = "spiffe://" + parts.TrustDomain + "/ns/default/sa/db"
		policies = "vm/default+db.policies"
		files    = "svid fetch --socket machine.sock --jwt --write jwt --audience "
	)
	old := u.old
	now := u.now
	old.write("policy.yaml", pathPolicy)
	old.write("mesh.yaml", `apiVersion: networking.istio.io/v1
kind: WorkloadEntry
metadata: {name: vm, namespace: default}
spec: {serviceAccount: db, labels: {app: db}}
`)
	old.configureServer("server", sqlite, "jwt: {}, policy: {files: [policy.yaml]}, mesh: {files: [mesh.yaml]}")
	old.run("authority init" + c)
	server := old.startServer()
	old.joinToken("vm")
	old.run("join --token-file vm.token --state-dir vm")
	old.run(fmt.Sprintf("registration create --machine vm --id %s --selector uid:%d", id, os.Getuid()) + c)
	old.configure("machine", fmt.Sprintf(
		"machine: {stateDir: vm}, socket: machine.sock, broker: {ids: [%q], socket: broker.sock}", id))
	agent := old.start("agent", "machine", "/readyz")
	old.awaitFilter("machine.sock")
	old.awaitFile(policies, "/released")
	old.await(files + "first")
	old.brokerSelf()
	old.awaitFile("vm/agent.consumers", `"for"`)
	old.awaitFiles("policy-objects.json", "mesh-objects.json")
	old.stop(agent, server)
	table := old.read("vm/agent.consumers")
	u.handOver(machineFiles(policies, "policy-objects.json", "mesh-objects.json", "jwt/..data",
		"jwt/jwt_svid.token", "jwt/jwt_bundle.json", "jwt/..*/jwt_svid.token", "jwt/..*/jwt_bundle.json")...)

	agent = now.start("agent", "machine", "/healthz")
	now.awaitFilter("machine.sock")
	server = now.startServer()
	now.await(files + "second") // also has the agent write its table
	now.await("svid validate --audience second --socket machine.sock <jwt/jwt_svid.token", id)
	now.stop(agent, server)
	for _, key := range []string{"agent", "for"} {
		now.equal("the consumer table's "+key, now.field(now.read("vm/agent.consumers"), key), now.field(table, key))
	}
}

// brokerSelf gets the SVID of the test's process over the Broker API, with that process as the broker.
func (s site) brokerSelf() {
	s.Helper()
	own, err := workloadapi.FetchX509Context(s.Context(), workloadapi.WithAddr("unix://"+s.path("machine.sock")))
	check(s.T, err)
	config := tlsconfig.MTLSClientConfig(own.DefaultSVID(), own.Bundles, tlsconfig.AuthorizeAny())
	conn, err := grpc.NewClient("unix:"+s.path("broker.sock"),
		grpc.WithTransportCredentials(credentials.NewTLS(config)))
	check(s.T, err)
	defer conn.Close()
	reference, err := anypb.New(&brokerpb.WorkloadPIDReference{Pid: int32(os.Getpid())})
	check(s.T, err)
	request := &brokerpb.SubscribeToX509SVIDRequest{Reference: &brokerpb.WorkloadReference{Reference: reference}}
	ctx := metadata.AppendToOutgoingContext(s.Context(), "broker.spiffe.io", "true")
	process.Eventually(s, timeout, "the broker gets an SVID", func() error {
		stream, err := brokerpb.NewAPIClient(conn).SubscribeToX509SVID(ctx, request)
		if err == nil {
			_, err = stream.Recv()
		}
		return err
	})
}
