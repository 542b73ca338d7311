# ../test.py puts Debian's static BusyBox into the context.
FROM scratch
COPY busybox probe.sh /bin/
RUN ["/bin/busybox", "sh", "-ec", "\
    /bin/busybox --install -s /bin; \
    printf 'root:x:0:0::/root:/bin/sh\\napp:x:70:71::/store:/bin/sh\\n' >/etc/passwd; \
    printf 'root:x:0:\\napp:x:71:\\ncerts:x:90:app\\n' >/etc/group; \
    mkdir -m 1777 /tmp /reports /run; mkdir -m 750 /store /cache; \
    echo seed >/store/seed; ln /store/seed /store/link; touch /deleted; \
    chown -R app:app /store /cache"]
RUN rm /deleted
ENV OF_IMAGE=image OVERRIDDEN=image
VOLUME /reports
STOPSIGNAL SIGUSR2
ENTRYPOINT ["sh", "/bin/probe.sh"]
CMD ["of", "the image"]
