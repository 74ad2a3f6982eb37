/* A PAM module that accepts only the password TOKEN. The usual modules cannot compare one of several kilobytes.
 * The declarations are those of Linux-PAM, whose headers are not needed for so little. */
#include <string.h>

enum { PAM_SUCCESS = 0, PAM_AUTHTOK = 6, PAM_AUTH_ERR = 7 };
int pam_get_authtok(void *handle, int item, const char **token, const char *prompt);

int pam_sm_authenticate(void *handle, int flags, int argc, const char **argv) {
    const char *given = NULL;
    if (pam_get_authtok(handle, PAM_AUTHTOK, &given, NULL) != PAM_SUCCESS) {
        return PAM_AUTH_ERR;
    }
    return strcmp(given, TOKEN) == 0 ? PAM_SUCCESS : PAM_AUTH_ERR;
}
