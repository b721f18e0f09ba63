package compat

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/apiserver/serverpod"
	"github.com/chancery-project/chancery/test/process"
)

// session covers the cached session of `kubectl chancery`, and its request in the cluster.
func (r recorder) session() {
	api := apiserver.Start(r, "")
	r.configureServer("server", sqlite, fmt.Sprintf(`kubernetesAdmins: {}, adminListen: %q,
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q}]`,
		process.FreeAddr(r), api.Issuer, api.AdminKubeconfig))
	r.run("authority init" + c)
	server := r.startServer()
	r.useSession(api)
	r.stop(server)
	r.handOver("cache/chancery/sessions/*.json")
}

func (f fixture) session() {
	sessions := func() (names []string, user string) {
		all, err := f.api.Client.CertificatesV1().CertificateSigningRequests().List(f.Context(), metav1.ListOptions{})
		check(f.T, err)
		for _, request := range all.Items {
			names = append(names, request.Name)
			user = request.Spec.Username
		}
		return names, user
	}
	before, user := sessions()

	// The file is named after the cluster's address, which is new.
	cached := f.glob("cache/chancery/sessions/*.json")[0]
	sum := sha256.Sum256(fmt.Appendf(nil, "[%q,%q]", f.api.URL, user))
	check(f.T, os.Rename(cached, fmt.Sprintf("%s/%x.json", filepath.Dir(cached), sum[:16])))

	// A command that cannot use the cache, or whose session is refused, creates another request.
	server := f.resume()
	f.useSession(f.api)
	after, _ := sessions()
	f.equal("the sessions", fmt.Sprint(after), fmt.Sprint(before))
	f.stop(server)
}

// useSession calls the running server as `kubectl chancery` does.
func (s site) useSession(api *apiserver.Server) {
	serverpod.Create(s.T, api, "server", s.read("roots.pem"), s.field(s.read("server.yaml"), "adminListen"))
	s.Wrapper = []string{"env", "XDG_CACHE_HOME=" + s.Path("cache")}
	s.await("whoami --admin kubernetes://default/server?kubeconfig="+api.AdminKubeconfig, "admin")
}
