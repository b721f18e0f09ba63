// Package compat checks this tree against each release: its Go API, commands, config keys, metrics, RPCs and chart,
// the files and Secrets that its binary stores, and its agents, servers and commands in a mixed installation.
//
// releases.txt lists the releases, oldest first, each with its commit and the name of its tool in
// test/tools/install.sh. Adding a line there adds a release to every test.
package compat
