// Package mariadb runs the store of docs/how-to/other-databases.md on MariaDB. Its tests need Linux and Debian's package
// mariadb-server, and run only in the full lane.
package mariadb
