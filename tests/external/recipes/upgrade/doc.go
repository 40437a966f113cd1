// Package upgrade is the example of docs/how-to/change-an-application.md, "Test the upgrade". It needs PostgreSQL.
//
// Copy upgrade_test.go and upgrade.sh. The file bank.go stands for your application, and edits_test.go checks what the
// manual says about the test.
package upgrade
