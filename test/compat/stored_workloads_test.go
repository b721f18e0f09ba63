package compat

import (
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"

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
	conn, err := grpc.NewClient("unix:"+s.Path(socket), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(s.T, err)
	defer conn.Close()
	s.eventually(socket+" serves the policy", func() (string, error) {
		filters, err := extensionv3.NewExtensionConfigDiscoveryServiceClient(conn).FetchExtensionConfigs(s.Context(),
			&discoveryv3.DiscoveryRequest{ResourceNames: []string{"chancery.http.allow"}})
		return filters.String(), err
	}, "/released")
}

// podPolicies covers the policies and the further SVIDs that a node agent keeps for each pod.
func (r recorder) podPolicies() {
	api := apiserver.Start(r, "")
	r.write("policy.yaml", pathPolicy)
	r.configureServer("server", sqlite, "jwt: {}, policy: {files: [policy.yaml]}, "+r.configureNodeIn(api, "node"))
	uid := r.uidOf(api, "db")
	r.addClusterSPIFFEID(api)
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.calledFromPod(uid).start("agent", "node", "/readyz")
	r.awaitHTTP("node", "/metrics", nodeSVID)
	r.awaitFilter("run/agent.sock")
	r.write("further.serial", r.awaitSVID("run/agent.sock", "/further/db").SerialNumber.String())
	r.awaitFile("node/policies/"+uid, "/released")
	r.awaitFile("node/agent.bundle.jwt")
	r.awaitFile("policy-objects.json")
	r.stop(agent, server)
	r.handOver(nodeFiles("node/policies/"+uid, "policy-objects.json")...)
}

func (f fixture) podPolicies() {
	uid := filepath.Base(f.glob("node/policies/*")[0])
	agent := f.calledFromPod(uid).start("agent", "node", "/healthz")
	f.awaitFilter("run/agent.sock")
	if f.since("0.5.0") {
		serial := f.awaitSVID("run/agent.sock", "/further/db").SerialNumber
		f.equal("the cached SVID", serial.String(), f.read("further.serial"))
	}
	f.stop(agent)
	f.stop(f.resume())
}

// uidOf returns the UID of a pod in the namespace default.
func (s site) uidOf(api *apiserver.Server, name string) string {
	pod, err := api.Client.CoreV1().Pods("default").Get(s.Context(), name, metav1.GetOptions{})
	check(s.T, err)
	return string(pod.UID)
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
		svid, err := workloadapi.FetchX509SVID(s.Context(), workloadapi.WithAddr("unix://"+s.Path(socket)))
		if err != nil {
			return "", err
		}
		leaf = svid.Certificates[0]
		return svid.ID.Path(), nil
	}, path)
	return leaf
}

const (
	dbID     = "spiffe://" + parts.TrustDomain + "/ns/default/sa/db"
	writeJWT = "svid fetch --socket machine.sock --jwt --write jwt --audience "
)

// machineWorkloads covers the policies that a machine's agent keeps for each workload, a broker's row in its consumer
// table, and a directory with a JWT-SVID.
func (r recorder) machineWorkloads() {
	const policies = "vm/default+db.policies"
	r.write("policy.yaml", pathPolicy)
	r.write("mesh.yaml", `apiVersion: networking.istio.io/v1
kind: WorkloadEntry
metadata: {name: vm, namespace: default}
spec: {serviceAccount: db, labels: {app: db}}
`)
	r.configureServer("server", sqlite, "jwt: {}, policy: {files: [policy.yaml]}, mesh: {files: [mesh.yaml]}")
	r.run("authority init" + c)
	server := r.startServer()
	r.joinToken("vm")
	r.run("join --token-file vm.token --state-dir vm")
	r.run(fmt.Sprintf("registration create --machine vm --id %s --selector uid:%d", dbID, os.Getuid()) + c)
	r.configure("machine", fmt.Sprintf(
		"machine: {stateDir: vm}, socket: machine.sock, broker: {ids: [%q], socket: broker.sock}", dbID))
	agent := r.start("agent", "machine", "/readyz")
	r.awaitFilter("machine.sock")
	r.awaitFile(policies, "/released")
	r.await(writeJWT + "first")
	r.brokerSelf()
	r.awaitFile("vm/agent.consumers", `"for"`)
	r.awaitFiles("policy-objects.json", "mesh-objects.json")
	r.stop(agent, server)
	r.handOver(machineFiles(policies, "policy-objects.json", "mesh-objects.json", "jwt/..data",
		"jwt/jwt_svid.token", "jwt/jwt_bundle.json", "jwt/..*/jwt_svid.token", "jwt/..*/jwt_bundle.json")...)
}

func (f fixture) machineWorkloads() {
	table := f.read("vm/agent.consumers")
	agent := f.start("agent", "machine", "/healthz")
	f.awaitFilter("machine.sock")
	server := f.resume()
	f.await(writeJWT + "second") // also has the agent write its table
	f.await("svid validate --audience second --socket machine.sock <jwt/jwt_svid.token", dbID)
	f.stop(agent, server)
	for _, key := range []string{"agent", "for"} {
		f.equal("the consumer table's "+key, f.field(f.read("vm/agent.consumers"), key), f.field(table, key))
	}
}

// brokerSelf gets the SVID of the test's process over the Broker API, with that process as the broker.
func (s site) brokerSelf() {
	s.Helper()
	own, err := workloadapi.FetchX509Context(s.Context(), workloadapi.WithAddr("unix://"+s.Path("machine.sock")))
	check(s.T, err)
	config := tlsconfig.MTLSClientConfig(own.DefaultSVID(), own.Bundles, tlsconfig.AuthorizeAny())
	conn, err := grpc.NewClient("unix:"+s.Path("broker.sock"),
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
