# switch DIGEST: makes an image the one that units start, and notes the one before. With "previous", goes back to that.
cd "$home"
if [ "$1" = previous ]; then
	target=$(readlink previous)
else
	target=images/$1
	[ "$target" -ef current ] || ln -sfn "$(readlink current)" previous
fi
ln -sfn "$target" current.new
mv -T current.new current
sync .
# An image is kept while a link names it or a process runs it.
for image in images/*; do
	used=
	for user in current previous /proc/[0-9]*/exe; do [ ! "$image" -ef "$user" ] || used=yes; done
	[ -n "$used" ] || rm -f "$image"
done
