# read_passwords FILE sets the four variables of secrets/passwords.env, in bash or zsh.
#
# The passwords appear in URLs, YAML, SQL and .env files, each of which gives some punctuation a meaning. So the function
# accepts only characters that all of them take literally, and it never executes the file.
read_passwords() {
	local name value
	for name in SUPERUSER_PASSWORD REPLICATION_PASSWORD API_PASSWORD APPLICATION_PASSWORD; do
		value=$(LC_ALL=C sed -n "s/^$name=//p" "$1" | LC_ALL=C tr -d '\r') || return
		case $value in
		'' | *[!A-Za-z0-9._~-]*)
			echo "$1 needs one line $name=PASSWORD, without quotes. The password becomes part of URLs and settings," \
				"so it may have only letters, digits and the characters . _ ~ -" >&2
			return 1
			;;
		esac
		eval "$name=\$value"
	done
}
