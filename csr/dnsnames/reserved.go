package dnsnames

import (
	"errors"
	"io/fs"
	"log/slog"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
)

// serviceKeys returns NAME.NAMESPACE if a name may resolve to that Service or to one of its pods, under any cluster
// domain. For example, web.prod, web.prod.svc and web-0.web.prod.svc.cluster.local all have the key web.prod. A name
// with several labels "svc" has several keys.
func serviceKeys(name string) (keys []string) {
	labels := strings.Split(name, ".")
	if len(labels) == 2 {
		return []string{name}
	}
	for i := 2; i < len(labels); i++ {
		if labels[i] == "svc" {
			keys = append(keys, labels[i-2]+"."+labels[i-1])
		}
	}
	return keys
}

// allServices is who the wildcard *.NAMESPACE.svc is reserved for.
const allServices = "the Services of a namespace, any of which may become a webhook"

// builtIn returns who a name is reserved for in every installation, or "".
func builtIn(name string) string {
	if strings.Contains("."+name+".", ".serviceaccount.identity.") {
		return "Linkerd's identities"
	}
	keys := serviceKeys(name)
	if !strings.Contains(name, ".") {
		keys = []string{name + ".default"} // a single label is a bare Service name, such as kubernetes
	}
	for _, key := range keys {
		switch service, _, _ := strings.Cut(key, "."); {
		case service == "*":
			return allServices
		case key == "kubernetes.default":
			return "the Kubernetes API server"
		case service == "istiod" || service == "istio-pilot" || strings.HasPrefix(service, "istiod-"):
			return "istiod"
		case service == "chancery" || strings.HasPrefix(service, "chancery-"):
			return "Chancery's Services"
		}
	}
	return ""
}

// reserved maps names to who they are reserved for. It also has the wildcard that covers each, and the key of each
// Service.
type reserved map[string]string

// add reserves a host name, and the wildcard that covers it. A Service's name is reserved in every form that includes
// its namespace.
func (r reserved) add(host, owner string) {
	host = normalize(host)
	r[host] = owner
	if _, parent, ok := strings.Cut(host, "."); ok {
		r["*."+parent] = owner
	}
	for _, key := range serviceKeys(host) {
		r[key] = owner
	}
}

// addOwn is like add, and also reserves a Service's bare name, by which the pods of its namespace may reach it.
func (r reserved) addOwn(host, owner string) {
	r.add(host, owner)
	if host = normalize(host); isServiceName(host) {
		for _, key := range serviceKeys(host) {
			service, _, _ := strings.Cut(key, ".")
			r[service] = owner
		}
	}
}

// owner returns who a name is reserved for, or "".
func (r reserved) owner(name string) string {
	for _, key := range append(serviceKeys(name), name) {
		if owner := r[key]; owner != "" {
			return owner
		}
	}
	return ""
}

// isServiceName reports whether a name has the form NAME.NAMESPACE.svc, with or without more labels around it.
func isServiceName(name string) bool { return strings.Count(name, ".") > 1 && serviceKeys(name) != nil }

const maxHistory = 1 << 20

// rememberNames adds the server's current names to a file that has a name in each line, and returns all names in that
// file. Clients may still dial a name that has left the config.
func rememberNames(file string, current []string, logger *slog.Logger) ([]string, error) {
	data, err := infile.Read(file, maxHistory)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	all := strings.Fields(string(data))
	known := len(all)
	all = collect.AppendNew(all, current...)
	if len(all) > known {
		if err := durable.Replace(file, []byte(strings.Join(all, "\n")+"\n"), 0o600); err != nil {
			logger.Warn("cannot record the server's names; list any that you remove in dnsNames.deny",
				"reason", err.Error())
		}
	}
	return all, nil
}
