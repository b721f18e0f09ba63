// Package operatorv1 holds the generated types of the admin service that replaces access to a server's host.
package adminv1

//go:generate sh ../../../api/generate.sh -I ../../../api/chanceryv1 chancery_operator.proto
