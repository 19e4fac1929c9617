# This script prints the passwords of the running server.
list_passwords
