#!/bin/sh
# Installs, runs, purges and reinstalls the .deb in the current directory, for test.sh. It needs root.
#
# The machine stays as it is: dpkg runs in a root of overlays whose changes are in memory. That root has processes of
# its own and an empty /run, so the machine's systemd is out of reach.
set -eu

case ${1-} in
'')
    exec unshare --mount --propagation private --pid --fork --kill-child sh "$0" mount
    ;;
mount)
    test $$ = 1
    mkdir layers
    mount -t tmpfs layers layers
    mkdir layers/new
    for dir in bin etc lib lib64 sbin usr var; do
        if [ -L "/$dir" ]; then
            cp -P "/$dir" layers/new
        elif [ -d "/$dir" ]; then
            mkdir "layers/new/$dir" "layers/$dir" "layers/$dir.work"
            mount -t overlay -o "lowerdir=/$dir,upperdir=layers/$dir,workdir=layers/$dir.work" overlay "layers/new/$dir"
        fi
    done
    cp ./*.deb ./*.sh curls headcount.sum layers/new
    cd layers/new
    mkdir dev proc run tmp
    mount -t proc proc proc
    for device in null urandom; do
        touch "dev/$device"
        mount --bind "/dev/$device" "dev/$device"
    done
    # Only there is the test itself, so that no argument of this script runs it on the machine.
    cat >inside.sh <<'END'
unit=/lib/systemd/system/headcount.service
setting() { sed -n "s/^$1=//p" $unit; }
serve() {
    user=$(setting User)
    sh answers.sh setpriv --reuid "$user" --regid "$user" --clear-groups env "$(setting Environment)" $(setting ExecStart)
}

# The overlays also show a Headcount that the machine has.
rm -rf /var/lib/headcount /usr/bin/cargo /usr/bin/rustc
dpkg --purge headcount 2>/dev/null

dpkg --no-triggers --path-include '*' --install ./*.deb
sha256sum </usr/bin/headcount | cmp - headcount.sum
test -s /usr/share/man/man1/headcount-serve.1.gz
test -L /etc/systemd/system/multi-user.target.wants/headcount.service
test ! -L /etc/systemd/system/timers.target.wants/headcount-backup.timer
test ! -L /etc/systemd/system/multi-user.target.wants/headcount-follow.service
if command -v systemd-analyze >/dev/null; then systemd-analyze verify /lib/systemd/system/headcount*; fi
CURLS=curls serve

# The command of a backup's unit, in which systemd reads $$ as $.
back_up() {
    command=$(sed -n 's/^ExecStart=//p' /lib/systemd/system/headcount-$1.service | sed 's/\$\$/$/g')
    shift
    setpriv --reuid headcount --regid headcount --clear-groups env HEADCOUNT_LISTEN=$socket "$@" sh -c "$command"
}
socket=unix:/var/lib/headcount/socket
setpriv --reuid headcount --regid headcount --clear-groups env "$(setting Environment)" headcount serve --listen $socket &
timeout 30 sh -c "until headcount health --ready --url $socket; do sleep 0.1; done" >/dev/null 2>&1
back_up backup 2>&1 | grep 'BACKUP_TO: set it'
back_up backup BACKUP_TO=/var/lib/headcount/backup | grep 'Backed up'
back_up follow BACKUP_TO=/var/lib/headcount/backup timeout 5 | grep 'is current'
back_up follow BACKUP_TO=/var/lib/headcount/unmounted 2>&1 | grep "can't cd"
kill $!
wait $!

dpkg --no-triggers --purge headcount
test ! -e /usr/bin/headcount
test ! -e $unit
dpkg --no-triggers --install ./*.deb
tail -n 2 curls >count
CURLS=count serve
END
    exec env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot . sh -eu inside.sh
    ;;
*)
    echo "usage: $0" >&2
    exit 2
    ;;
esac
