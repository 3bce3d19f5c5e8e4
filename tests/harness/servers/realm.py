"""A Kerberos realm with MIT's KDC on the loopback interface. It uses no file outside its folder."""

import os
import subprocess

from .ports import free_port
from .process import Failed, Process


class Realm:
    """Entering starts the KDC, and sets the variables by which this process and its children find it."""

    def __init__(self, folder, name):
        self.folder, self.name, self.port = folder, name, free_port()
        self.config = f"{folder}/krb5.conf"
        os.makedirs(folder, exist_ok=True)
        self.kdc = Process("the KDC", ["krb5kdc", "-n"], folder, open(f"{folder}/kdc.log", "ab"))

    def __enter__(self):
        address = f"127.0.0.1:{self.port}"
        with open(self.config, "w") as file:
            file.write(f"""[libdefaults]
default_realm = {self.name}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
qualify_shortname = ""
rdns = false
udp_preference_limit = 1
[realms]
{self.name} = {{
    kdc = {address}
    kdc_listen = {address}
    kdc_tcp_listen = {address}
    database_name = {self.folder}/database
    key_stash_file = {self.folder}/stash
}}
[logging]
default = STDERR
""")
        os.environ.update(KRB5_CONFIG=self.config, KRB5_KDC_PROFILE=self.config, KRB5CCNAME=f"FILE:{self.folder}/tickets",
                          KRB5RCACHEDIR=self.folder, KRB5_CLIENT_KTNAME=f"FILE:{self.folder}/none",
                          PATH=os.environ["PATH"] + ":/usr/sbin")
        self.run("kdb5_util", "create", "-s", "-P", "the master key of a test")
        self.kdc.start()
        self.kdc.until_it_listens(self.port)
        return self

    def __exit__(self, *_):
        self.kdc.kill()

    @staticmethod
    def run(*command):
        done = subprocess.run(command, capture_output=True, text=True)
        if done.returncode:
            raise Failed(f"{' '.join(command)}: {done.stdout}{done.stderr}")
        return done.stdout

    def keytab(self, name):
        return f"{self.folder}/{name}.keytab"

    def add(self, principal, name=None):
        """Creates a principal. Returns its keytab."""
        self.run("kadmin.local", "addprinc", "-randkey", principal)
        return self.rekey(principal, name or principal.replace("/", "-"))

    def rekey(self, principal, name):
        """Gives a principal new keys, and adds them to a keytab."""
        self.run("kadmin.local", "ktadd", "-k", self.keytab(name), principal)
        return self.keytab(name)

    def kinit(self, principal):
        self.run("kinit", "-k", "-t", self.keytab(principal.replace("/", "-")), principal)

    def module(self, principal, keytab=None):
        """The principal's entry in a JAAS text."""
        return ("com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true "
                f'keyTab="{keytab or self.keytab(principal.replace("/", "-"))}" principal="{principal}@{self.name}";')
