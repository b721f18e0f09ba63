// Package applications runs other projects' programs through captured proxies, and without them as the control.
//
// The server, the agents, Envoy and the capture rules are real and have their default settings. Each pod is a network
// namespace, and the server reads pods and Services from a file. No port has a declared protocol unless that is a
// remedy.
//
// A program's scenario states the result of each step, which both runs must give. A result may differ only if "What
// changes for applications" in docs/traffic/injection.md has a row for it. The scenario then runs that row's remedy.
// Where a race decides whether the result differs, the scenario only logs it.
//
// After each scenario, the test compares the programs' open sockets and memory, and checks that the proxies have
// released their connections.
//
// To add a program, write its scenario in a file of its own, and list it in programs. To run one:
//
//	CHANCERY_FULL=1 go test -v ./test/applications -run Applications/redis
package applications
