// Package chanceryv1 holds the native API of Chancery: the .proto files and the code generated from them.
package chanceryv1

//go:generate sh ../generate.sh chancery.proto issuers.proto siblings.proto chancery_jwt.proto chancery_registration.proto
