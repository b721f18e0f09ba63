package compat

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/apiserver"
)

// withMounts returns a site whose processes first run a script in a mount namespace of their own. Where none can be
// created, the test is skipped, or fails in CI.
func (s site) withMounts(script string) site {
	s.Helper()
	s.Wrapper = []string{"unshare", "--mount"}
	if os.Getuid() != 0 {
		s.Wrapper = append(s.Wrapper, "--map-current-user", "--keep-caps")
	}
	s.Wrapper = append(s.Wrapper, "sh", "-c", script+` && exec "$@"`, "sh")
	probe := exec.CommandContext(s.Context(), s.Wrapper[0], append(s.Wrapper[1:], "true")...)
	probe.Dir = s.Dir
	if out, err := probe.CombinedOutput(); err != nil {
		testenv.Missing(s, "cannot mount in a private namespace: %v: %s", err, out)
	}
	return s
}

// inCluster returns a site whose processes find the API server as a pod does, and are its admin.
func (s site) inCluster(api *apiserver.Server) site {
	s.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", api.AdminKubeconfig)
	check(s.T, err)
	address, err := url.Parse(api.URL)
	check(s.T, err)
	s.write("admin.token", config.BearerToken)
	return s.withMounts(fmt.Sprintf(`account=/var/run/secrets/kubernetes.io/serviceaccount &&
		mount -t tmpfs none /var/run && mkdir -p $account && cp admin.token $account/token && cp %q $account/ca.crt &&
		export KUBERNETES_SERVICE_HOST=%s KUBERNETES_SERVICE_PORT=%s CHANCERY_PLAN='{"namespace": "chancery"}'`,
		api.CAFile, address.Hostname(), address.Port()))
}

// calledFromPod returns a site whose agents see the test's process in a pod. No control group is created: the
// process's cgroup file is covered, for those agents alone.
func (s site) calledFromPod(uid string) site {
	s.Helper()
	return s.seesInPod(os.Getpid(), uid)
}

// seesInPod is calledFromPod for any process.
func (s site) seesInPod(pid int, uid string) site {
	s.Helper()
	s.write("cgroup", "0::/kubepods/pod"+uid+"/app\n")
	return s.withMounts(fmt.Sprintf("mount --bind cgroup /proc/%d/cgroup", pid))
}
