package applications

import (
	"fmt"

	"github.com/chancery-project/chancery/test/process"
)

const (
	postgresExcluded = 5433
	asNobody         = "setpriv --reuid nobody --regid nogroup --clear-groups --pdeathsig KILL postgresql "
)

// postgresql has a primary in a, which stops, and a standby in b, which takes over.
func postgresql(r *run) {
	r.must(r.a, asNobody+"initdb --no-sync --username postgres template")
	r.file("template/pg_hba.conf", "host all postgres all trust\nhost replication postgres all trust\n")
	postgresByAddress(r)

	r.setService(r, "primary", service{"10.96.0.11", []int{5432}, []*pod{r.a}})
	postgresFailover(r, 5432)
	const closed = "server closed the connection unexpectedly"
	rows := r.shOr(closed, r.client, psql("a,b", 5432, countOrders))
	r.differs(noFallback, "psql with two hosts", rows, "100000", closed)
	r.setService(r, "primary", service{"10.96.0.11", []int{5432}, []*pod{r.b}})
	r.await("a Service that selects the primary", r.output(r.client, psql("primary", 5432, countOrders)), "100000")
	postgresFailover(r, postgresExcluded)
	r.expect("an excluded port", r.sh(r.client, psql("a,b", postgresExcluded, countOrders)), "100000")

	for _, host := range []string{"a", "10.77.0.99"} { // a stopped server, and no pod
		state := r.sh(r.client, "nc.openbsd -z -w 3 "+host+" 5432; echo open")
		r.differs(portIsOpen, "nc -z "+host, state, failed, "open")
		r.expect("pg_isready "+host, r.sh(r.client, "postgresql pg_isready -h "+host), failed)
	}
	r.expect("pg_isready b", r.sh(r.client, "postgresql pg_isready -h b"), "b:5432 - accepting connections")
}

const countOrders = "select count(*) from orders"

func psql(hosts string, port int, query string) string {
	return fmt.Sprintf("postgresql psql -qAt 'host=%s port=%d user=postgres connect_timeout=10' -c %q",
		hosts, port, query)
}

func startPostgres(r *run, p *pod, data string, port int) *process.Process {
	server := r.serve(p, data, fmt.Sprintf(asNobody+"postgres -D %s -p %d -h '*' -k '' -F", data, port), port)
	r.await(data+" has started", r.output(p, psql("127.0.0.1", port, "select 1")), "1")
	return server
}

func postgresFailover(r *run, port int) {
	first := fmt.Sprint("primary-", port)
	second := fmt.Sprint("standby-", port)
	r.must(r.a, "cp -a template "+first)
	primary := startPostgres(r, r.a, first, port)
	r.must(r.b, fmt.Sprintf(asNobody+"pg_basebackup -h a -p %d -U postgres -c fast -NR -D %s", port, second))
	startPostgres(r, r.b, second, port)
	r.must(r.client, psql("a,b", port, "create table orders as select generate_series(1, 100000)"))
	r.await("the standby's rows", r.output(r.client, psql("b", port, countOrders)), "100000")
	r.terminate(primary)
	r.expect("the promotion", r.sh(r.client, psql("b", port, "select pg_promote()")), "t")
}

// postgresByAddress admits only the pod client: first in pg_hba.conf, and then by a policy.
func postgresByAddress(r *run) {
	r.must(r.a, "cp -a template guarded")
	const rules = "host all postgres 127.0.0.1/32 trust\nhost all postgres %s trust\n"
	r.file("guarded/pg_hba.conf", fmt.Sprintf(rules, r.client.ip+"/32"))
	defer startPostgres(r, r.a, "guarded", 5432).Kill()
	query := psql("server", 5432, "select 1")
	const unlisted = "no pg_hba.conf entry"
	r.differs(sharedAddress, "a client that pg_hba.conf lists", r.shOr(unlisted, r.client, query), "1", unlisted)

	if r.proxies {
		r.setPolicy(`{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy,
 metadata: {name: database, namespace: shop}, spec: {action: DENY, selector: {matchLabels: {app: server}},
 rules: [{from: [{source: {notPrincipals: [cluster.local/ns/shop/sa/client]}}],
  to: [{operation: {ports: ["5432"]}}]}]}}`)
		r.file("guarded/pg_hba.conf", fmt.Sprintf(rules, "all"))
		r.must(r.a, psql("127.0.0.1", 5432, "select pg_reload_conf()"))
	}
	r.await("the admitted client", r.output(r.client, query), "1")
	r.await("another client", r.output(r.c, query), failed)
	r.expect("the admitted client again", r.sh(r.client, query), "1")
	if r.proxies {
		r.setPolicy("")
		r.await("another client, without the policy", r.output(r.c, query), "1")
	}
}
