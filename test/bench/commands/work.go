package main

// work is a command line or the path of a page, with a text that shows that the answer has its data. In both, {n} is
// the size, {i} is the round, and {serial} and {registration} are those of an existing SVID and registration.
type work struct{ name, request, want string }

// command returns the work of a command line, which is also its name.
func command(line, want string) work { return work{line, line, want} }

// commands has those whose work can grow with an installation. They run in this order, in the directory of the inputs.
var commands = []work{
	command("status", "cluster.local"),
	command("doctor", "cluster.local"),
	command("config check", "Found nothing"),
	command("config reload", ""),
	command("authority show", "cluster.local"),
	command("replica list", ""),
	command("trust export", "x509-svid"),
	command("why bench-1/app-1-5d9c7b6f4-x2x7k", "app-1"),
	command("why node/node-1", "node-1"),
	command("why vm-000001", "vm-000001"),
	command("why spiffe://cluster.local/service/1", "vm-000001"),
	command("why spiffe://cluster.local/service/{n}", "vm-000001"), // on every machine
	command("svid list", "app-1"),
	command("svid mint spiffe://cluster.local/service/1 --jwt --audience a", "eyJ"),
	command("machine list", "vm-000001"),
	command("machine evict vm-0001{i}0", ""),
	command("join-token create", ""),
	command("join-token list", "new-1"),
	command("registration list", "/service/1"),
	command("registration list --machine vm-000001", "/service/1"),
	command("registration create --id /new/{i} --machine vm-000001 --selector uid:1", ""),
	command("registration update {registration} --hint h{i}", ""),
	command("registration apply -f registrations.yaml --dry-run", "/applied/1"),
	command("registration apply -f registrations.yaml --dry-run --prune --prefix /service", "/service/1"),
	command("revoke spiffe://cluster.local/ns/bench-1/sa/app-1 --dry-run", "app-1"),
	command("revoke --node node-1 --dry-run", "app-1"),
	command("revoke spiffe://cluster.local/round/{i} --wait 0s", "Recorded"),
	command("restore spiffe://cluster.local/round/{i}", ""),
	command("revoke list", "/gone/1"),
	command("rotate status", "/app-"),
	command("rotate status -o json", "/app-"),
	command("rotate pause", ""),
	command("rotate resume", ""),
	command("log search spiffe://cluster.local/ns/bench-1/sa/app-1", "app-1"),
	command("log events", "revoke"),
	command("log prove {serial}", ""),
	command("log verify", ""),
	command("log audit --against agents", ""),
	command("state export -o export-{i}.json", ""),
	command("backup -o backup-{i}", ""),
	command("state import -c restored/server.yaml export-{i}.json --dry-run", "cluster.local"),
	command("naming list", "app-1"),
	command("naming show bench-1/app-1", "app-1"),
	command("mesh status", ""),
	command("mesh external", ""),
	command("policy status", ""),
	command("policy explain --from bench-2/app-2 --to bench-1/app-1-5d9c7b6f4-x2x7k:8080", "neighbors"),
	command("policy check policies.yaml workloads.yaml", ""),
	command("policy compile --for bench-1/app-1 -f policies.yaml -f workloads.yaml", "neighbors"),
	command("policy diff policies.yaml changed.yaml -f workloads.yaml", "app-1"),
	command("policy test tests.yaml", "0 failed"),
	command("policy simulate --access-log access.log -f policies.yaml -f workloads.yaml", ""),
}

// withoutRotation are the commands that a running rotation would refuse.
var withoutRotation = []work{
	command("rotate plan --root", "root"),
	command("trust migrate plan --to example.org", "example.org"),
}

var pages = []work{
	{"overview", "", ">{n}<"},
	{"authority", "authority", "in use"},
	{"rotation", "rotation", `class="pods"`},
	{"clusters", "clusters", "Clusters"},
	{"global Services", "global", "Global Services"},
	{"nodes", "nodes", "vm-000001"},
	{"identities", "identities", "of {n}<"},
	{"identities, search", "identities?q=cluster.local+app&sort=expiry", "of {n}<"},
	{"registrations", "registrations", "1–50 of"},
	{"registrations, search", "registrations?q=vm-000001+unit:web", "/service/1<"},
	{"revocations", "revocations", "<tbody>"},
	{"revocations, lookup", "revocations?q=/ns/bench-1/sa/app-1", "app-1"},
	{"namespaces", "mesh", ">{n}<"},
	{"graph", "graph", `<path class`},
	{"graph, one namespace", "graph?namespace=bench-1", "in bench-2"},
	{"refusals", "refusals", "<tbody>"},
	{"access", "access", "of {n}<"},
	{"access, search", "access?q=version=v1&after=bench-8", "of {n}<"},
	{"who may call, explain", "workload?name=bench-1/app-1&from=bench-2/app-2", "Rules tried"},
	{"pod", "pod?name=bench-1/app-1-5d9c7b6f4-x2x7k", "bench-1/sa/app-1"},
}
