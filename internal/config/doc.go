// Package config decodes config files strictly, and checks the paths and addresses in them.
package config
