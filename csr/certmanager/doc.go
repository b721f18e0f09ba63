// Package certmanager is the issuer for cert-manager's Certificates.
package certmanager
