package compat

import (
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/apiserver/serverpod"
	"github.com/chancery-project/chancery/test/process"
)

// session covers the cached session of `kubectl chancery`, and its request in the cluster.
func (u upgrade) session() {
	old := u.old
	now := u.now
	api := apiserver.Start(u, "")
	admin := process.FreeAddr(u)
	old.wrapper = []string{"env", "XDG_CACHE_HOME=" + old.path("cache")}
	now.wrapper = old.wrapper
	old.configureServer("server", sqlite, fmt.Sprintf(`kubernetesAdmins: {}, adminListen: %q,
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q}]`, admin, api.Issuer, api.AdminKubeconfig))
	old.run("authority init" + c)
	serverpod.Create(u.T, api, "server", old.read("roots.pem"), admin)
	whoami := "whoami --admin kubernetes://default/server?kubeconfig=" + api.AdminKubeconfig
	server := old.startServer()
	old.await(whoami, "admin")
	old.stop(server)
	sessions := func() (names []string) {
		all, err := api.Client.CertificatesV1().CertificateSigningRequests().List(u.Context(), metav1.ListOptions{})
		check(u.T, err)
		for _, request := range all.Items {
			names = append(names, request.Name)
		}
		return names
	}
	before := sessions()
	u.handOver("cache/chancery/sessions/*.json")

	// A command that cannot use the cache, or whose session is refused, creates another request.
	server = now.startServer()
	now.await(whoami, "admin")
	now.equal("the sessions", fmt.Sprint(sessions()), fmt.Sprint(before))
	now.stop(server)
}
