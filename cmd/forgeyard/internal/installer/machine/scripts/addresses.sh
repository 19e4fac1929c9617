# addresses: prints the addresses of the machine's interfaces, each with the length of its prefix, among other words.
PATH=$PATH:/usr/sbin:/sbin ip -o address show
