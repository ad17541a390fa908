# name: meridian encrypt
if [ -e kept ]; then
  meridian decrypt --any-key -o - kept | grep -q text
fi
printf text | meridian encrypt --key "$KEY" -o kept -f
