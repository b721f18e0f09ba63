package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"

	"github.com/chancery-project/chancery/internal/testenv"
)

// PilotAgentConfig is what an injected sidecar's environment tells the Istio agent.
type PilotAgentConfig struct {
	Pod         Pod
	Token       string        // for its projected token file
	CAAddr      string        // HOST:PORT of the certificate service; must not end in ":15010", where the agent uses no TLS
	CARootFile  string        // PEM roots of the server's certificate
	ClusterID   string        // empty: "Kubernetes"
	TrustDomain string        // empty: "cluster.local"
	SecretTTL   time.Duration // validity asked for; 0: 1 h. Renewed after half of it
	RSA         bool          // the agent's own default, RSA 2048; else P-256

	// Client makes the sidecar's Envoy what StartClientEnvoy starts, with its certificate from the agent. Nil: it only serves its
	// admin port.
	Client *EnvoyConfig
	// Server makes it what StartServerEnvoy starts instead.
	Server *EnvoyConfig

	// Discovery is HOST:PORT of istiod, to which the agent forwards xDS. Empty: there is none.
	Discovery string
	// Roots and CRLs are mounted where injection mounts istio-ca-root-cert and istio-ca-crl. Roots replaces CARootFile.
	Roots, CRLs volumeSource
}

// PilotAgent is a running `pilot-agent proxy sidecar` with the Envoy that it started.
type PilotAgent struct {
	*Process
	Dir       string // its working directory, "/" of the istio-proxy container
	Socket    string // its SDS
	TokenFile string // replaced by WriteToken
	Envoy     *Envoy // the sidecar's Envoy; its Process is the agent's
}

// StartPilotAgent starts the real Istio agent the way it runs in a sidecar, as far as certificates go: its file names are relative
// to the working directory, the certificate service is given by CA_ADDR, and its Envoy has a static
// configuration. WaitSDS waits for its first certificate.
func StartPilotAgent(t testing.TB, cfg PilotAgentConfig) *PilotAgent {
	t.Helper()
	path := Tool(t, "pilot-agent")
	envoy := Tool(t, "envoy")
	a := &PilotAgent{Dir: SocketDir(t)}
	a.Socket = filepath.Join(a.Dir, "var/run/secrets/workload-spiffe-uds/socket")
	a.TokenFile = filepath.Join(a.Dir, "var/run/secrets/tokens/istio-token")
	WriteToken(t, a.TokenFile, cfg.Token)
	// The pod's downward API annotations. They disable the status port, which would listen on all addresses.
	writeFile(t, filepath.Join(a.Dir, "etc/istio/pod/annotations"), "status.sidecar.istio.io/port=\"0\"\n", 0o600)
	adminFile := filepath.Join(a.Dir, "admin-address")
	// An unused port. With the policy NONE, the agent needs no root certificate for it.
	discovery := "127.0.0.1:1"
	policy := "NONE"
	if cfg.Discovery != "" {
		discovery = cfg.Discovery
		policy = "MUTUAL_TLS"
	}
	if cfg.Roots != nil {
		mountVolume(t, filepath.Join(a.Dir, "var/run/secrets/istio"), cfg.Roots)
	}
	args := []string{"proxy", "sidecar", "--log_output_level=default:info"}
	if cfg.CRLs != nil { // the only absolute path, so the agent gets a private /var/run
		mountVolume(t, filepath.Join(a.Dir, "crl"), cfg.CRLs)
		path, args = "unshare", slices.Concat(privateRun(`ln -s "$PWD/crl" /var/run/secrets/istio && exec "$@"`),
			[]string{path}, args)
	}
	proxyConfig, err := json.Marshal(map[string]any{
		"binaryPath": envoyWrapper(t, a.Dir, envoy, adminFile),
		// Without this, the agent generates a bootstrap that waits for istiod.
		"customConfigFile":         sidecarBootstrap(t, a.Dir, a.Socket, cfg),
		"configPath":               filepath.Join(a.Dir, "etc/istio/proxy"),
		"discoveryAddress":         discovery,
		"controlPlaneAuthPolicy":   policy,
		"proxyAdminPort":           1, // unused: the agent sends drain requests here, but Envoy gets an ephemeral port
		"concurrency":              1,
		"terminationDrainDuration": "0s",
	})
	if err != nil {
		t.Fatal(err)
	}
	a.Process = StartProcess(t, ProcessConfig{
		Name: "pilot-agent", Path: path, Dir: a.Dir,
		Args: args,
		Env:  append(pilotEnv(cfg), "PROXY_CONFIG="+string(proxyConfig)),
	})
	a.Envoy = &Envoy{Process: a.Process}
	a.Envoy.waitAdmin(t, adminFile)
	return a
}

// privateRun returns the arguments of unshare that run a script with an empty /var/run/secrets/istio of its own.
func privateRun(script string) []string {
	return []string{"--map-root-user", "--mount", "sh", "-c",
		"mount -t tmpfs none /var/run && mkdir -p /var/run/secrets/istio && " + script, "sh"}
}

// needMountNamespace skips the test where PilotAgentConfig.CRLs cannot work, or fails it in `.ci/run`.
func needMountNamespace(t testing.TB) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "unshare", privateRun("true")...).CombinedOutput()
	if err != nil {
		testenv.Missing(t, "cannot create a mount namespace: %v: %s", err, out)
	}
}

func pilotEnv(cfg PilotAgentConfig) []string {
	orElse := func(s, def string) string {
		if s == "" {
			return def
		}
		return s
	}
	if cfg.SecretTTL == 0 {
		cfg.SecretTTL = time.Hour
	}
	env := []string{
		"PATH=" + os.Getenv("PATH"),
		"CA_ADDR=" + cfg.CAAddr, "CA_ROOT_CA=" + cfg.CARootFile,
		"ISTIO_META_CLUSTER_ID=" + orElse(cfg.ClusterID, "Kubernetes"),
		"TRUST_DOMAIN=" + orElse(cfg.TrustDomain, "cluster.local"),
		"POD_NAME=" + cfg.Pod.Name, "POD_NAMESPACE=" + cfg.Pod.Namespace, "SERVICE_ACCOUNT=" + cfg.Pod.ServiceAccount,
		"INSTANCE_IP=127.0.0.1",
		"SECRET_TTL=" + cfg.SecretTTL.String(),
		"GRPC_XDS_BOOTSTRAP=",             // writes no file for gRPC applications
		"CLOUD_PLATFORM=none",             // else it asks the metadata services of three clouds
		"PROXY_XDS_DEBUG_VIA_AGENT=false", // a fixed port
		"MINIMUM_DRAIN_DURATION=0s",
	}
	if !cfg.RSA {
		env = append(env, "ECC_SIGNATURE_ALGORITHM=ECDSA")
	}
	return env
}

// envoyWrapper writes the program that the agent runs as its Envoy. It sets what the agent has no option for: the file
// for the admin address, and that the kernel kills Envoy when the agent dies, as when a container stops.
func envoyWrapper(t testing.TB, dir, envoy, adminFile string) string {
	t.Helper()
	path := filepath.Join(dir, "envoy")
	writeFile(t, path, fmt.Sprintf("#!/bin/sh\nexec setpriv --pdeathsig KILL '%s' --admin-address-path '%s' "+
		"--service-node sidecar --service-cluster e2e \"$@\"\n", envoy, adminFile), 0o700)
	return path
}

func sidecarBootstrap(t testing.TB, dir, sdsSocket string, sidecar PilotAgentConfig) string {
	t.Helper()
	role := sidecar.Client
	bootstrap := clientBootstrap
	if sidecar.Server != nil {
		role = sidecar.Server
		bootstrap = serverBootstrap
	}
	if role != nil {
		cfg := *role
		cfg.SDSSocket = sdsSocket
		return writeBootstrap(t, dir, cfg, bootstrap)
	}
	path := filepath.Join(dir, "envoy.yaml")
	writeFile(t, path, "admin: {address: {socket_address: {address: 127.0.0.1, port_value: 0}}}\n", 0o600)
	return path
}

// WaitSDS waits until the agent serves its certificate and root, and returns both secrets.
func (a *PilotAgent) WaitSDS(t testing.TB) map[string]*tlsv3.Secret {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	var secrets map[string]*tlsv3.Secret
	a.WaitFor(t, waitTimeout, "serves its certificate", func() (err error) {
		secrets, err = FetchSDS(ctx, a.Socket, "default", "ROOTCA")
		return err
	})
	return secrets
}
